package etcd

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Member is a server of an etcd cluster.
type Member struct {
	Name     string // empty if the member has never started
	Votes    bool
	Responds bool // it answers this client, and has a leader
}

// Members lists the members of the etcd cluster, and queries each at the address that it advertises.
func (s *Store) Members(ctx context.Context) ([]Member, error) {
	var list *pb.MemberListResponse
	err := s.do(ctx, call{name: healthCall, object: "of the members", read: true}, func(ctx context.Context) (err error) {
		list, err = pb.NewClusterClient(s.client.ActiveConnection()).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	members := make([]Member, len(list.Members))
	var queries sync.WaitGroup
	for i, m := range list.Members {
		members[i] = (Member{Name: m.Name, Votes: !m.IsLearner})
		if len(m.ClientURLs) > 0 {
			queries.Go(func() {
				status, err := s.status(ctx, m.ClientURLs[0])
				members[i].Responds = err == nil && status.GetLeader() != 0 && status.GetHeader().GetMemberId() == m.ID
			})
		}
	}
	queries.Wait()
	return members, nil
}
