package etcd

import (
	"context"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/pghad/pghad/internal/storeinfo"
)

var _ storeinfo.MemberLister = (*Store)(nil)

// Members lists the members of the etcd cluster, and checks which of them respond. A member that is
// not among the endpoints is queried at the address that it advertises.
func (s *Store) Members(ctx context.Context) ([]storeinfo.Member, error) {
	var list *pb.MemberListResponse
	err := s.do(ctx, call{name: healthCall, object: "of the members", read: true}, func(ctx context.Context) (err error) {
		list, err = pb.NewClusterClient(s.client.ActiveConnection()).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	endpoints := s.client.Endpoints()
	statuses, _ := s.statuses(ctx, endpoints) // A member whose query fails is reported as not responding.
	members := make([]storeinfo.Member, len(list.Members))
	var queries sync.WaitGroup
	for i, m := range list.Members {
		serves := func(status *pb.StatusResponse) bool {
			return status.GetLeader() != 0 && status.GetHeader().GetMemberId() == m.ID
		}
		members[i] = storeinfo.Member{Name: m.Name, Votes: !m.IsLearner, Responds: slices.ContainsFunc(statuses, serves)}
		if members[i].Responds || len(m.ClientURLs) == 0 || slices.Contains(endpoints, m.ClientURLs[0]) {
			continue
		}
		queries.Go(func() {
			status, err := s.status(ctx, m.ClientURLs[0])
			members[i].Responds = err == nil && serves(status)
		})
	}
	queries.Wait()
	return members, nil
}
