package etcd

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// snapshot summarizes the state that a watch has delivered, as a revision and a key count. That
// state is still current if etcd has no key with a newer revision and has the same number of keys.
type snapshot struct {
	watch    *watch
	revision int64
	keys     int
}

// compareWatches extends a read-only transaction with checks of whether each open watch is up to
// date. A session renewal can then set dcs.Update.AsOf, so an idle node does not need to read the
// keys that it watches.
func (s *Store) compareWatches(request *pb.TxnRequest) []snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	request.Success = slices.Clip(request.Success) // the slice is shared with the Failure branch
	var all []snapshot
	for w := range s.streams {
		w.mu.Lock()
		if w.state != nil && len(request.Success) < s.maxOps {
			all = append(all, snapshot{w, w.revision, len(w.state)})
			newerKeys := &pb.RangeRequest{
				Key:            []byte(w.prefix),
				RangeEnd:       []byte(clientv3.GetPrefixRangeEnd(w.prefix)),
				MinModRevision: w.revision + 1,
				KeysOnly:       true,
			}
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: newerKeys}}
			request.Success = append(request.Success, op)
		}
		w.mu.Unlock()
	}
	return all
}

// confirm notifies each watch whose delivered state is still current according to the response. The
// asOf argument is the time at which the transaction was sent.
func confirm(all []snapshot, response *pb.TxnResponse, asOf time.Time) {
	if !response.GetSucceeded() {
		return
	}
	found := response.GetResponses()[len(response.GetResponses())-len(all):]
	for i, s := range all {
		if newer := found[i].GetResponseRange(); newer != nil && len(newer.GetKvs()) == 0 && newer.GetCount() == int64(s.keys) {
			s.watch.confirm(asOf)
		}
	}
}

// confirm redelivers the state with a new AsOf time.
func (w *watch) confirm(asOf time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != nil && !w.ended {
		w.deliverState(asOf)
	}
}
