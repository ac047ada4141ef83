package etcd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/storeinfo"
)

const (
	// defaultQuota is etcd's default database size limit. It is assumed for servers before 3.6,
	// which do not report their quota.
	defaultQuota = 2 << 30
	// nearQuota is the fraction of the quota that triggers a warning.
	nearQuota = 0.7
	// neverCompacted is the revision above which Health warns if etcd has never been compacted. It
	// exceeds the number of writes that a normal cluster makes between two compactions.
	neverCompacted = 20_000
	// statusTimeout limits the wait for each member, which may be down.
	statusTimeout = time.Second
)

const setCompaction = "set --auto-compaction-mode=periodic --auto-compaction-retention=1h on every member"

var _ storeinfo.HealthReporter = (*Store)(nil)

// Health implements storeinfo.HealthReporter. It checks each endpoint for reachability, alarms and
// database size, and checks whether etcd has ever been compacted.
func (s *Store) Health(ctx context.Context, prefix string) ([]storeinfo.Warning, error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	endpoints := s.client.Endpoints()
	statuses, errs := s.statuses(ctx, endpoints)
	var (
		warnings     []storeinfo.Warning
		unresponsive []storeinfo.Warning
		revision     int64
		denied       bool
	)
	known := map[string]bool{}
	for i, endpoint := range endpoints {
		switch code := status.Code(errs[i]); {
		case errs[i] == nil:
			revision = max(revision, statuses[i].GetHeader().GetRevision())
			for _, w := range memberWarnings(endpoint, statuses[i]) {
				if !known[w.Code] {
					known[w.Code] = true
					warnings = append(warnings, w)
				}
			}
		case code == codes.PermissionDenied || code == codes.Unauthenticated || code == codes.InvalidArgument:
			denied = true // the member is reachable
		default:
			unresponsive = append(unresponsive, storeinfo.Warning{Code: "silent " + endpoint, Text: fmt.Sprintf(
				"etcd member at %s is not responding (%s); start or replace it before another member fails", endpoint, rpctypes.ErrorDesc(errs[i]))})
		}
	}
	if len(unresponsive) == len(endpoints) && !denied {
		return nil, fmt.Errorf("check etcd health: %w: no member is responding: %s", dcs.ErrUnavailable, rpctypes.ErrorDesc(errs[0]))
	}
	if revision > neverCompacted && s.hasFirstRevision(ctx, prefix) {
		warnings = append(warnings, storeinfo.Warning{Code: "compaction", Text: fmt.Sprintf(
			"etcd has never been compacted and retains all %d revisions; once its database is full, writes fail and automatic failover stops; %s",
			revision, setCompaction)})
	}
	return append(warnings, unresponsive...), nil
}

// statuses queries the endpoints concurrently.
func (s *Store) statuses(ctx context.Context, endpoints []string) ([]*pb.StatusResponse, []error) {
	statuses := make([]*pb.StatusResponse, len(endpoints))
	errs := make([]error, len(endpoints))
	var wait sync.WaitGroup
	for i, endpoint := range endpoints {
		wait.Go(func() { statuses[i], errs[i] = s.status(ctx, endpoint) })
	}
	wait.Wait()
	return statuses, errs
}

// status queries a specific member, bypassing the usual member selection. It dials only if the
// store is not connected to that member, so that inspecting many clusters opens no connections.
func (s *Store) status(ctx context.Context, endpoint string) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	token, err := s.login.get(ctx)
	if err != nil {
		return nil, err
	}
	query := func(ctx context.Context, conn *grpc.ClientConn) (*pb.StatusResponse, error) {
		return pb.NewMaintenanceClient(conn).Status(token.attach(ctx), &pb.StatusRequest{}, grpc.WaitForReady(false))
	}
	member := newPin(endpoint)
	response, err := query(member.with(ctx), s.client.ActiveConnection())
	if member.used.Load() || ctx.Err() != nil {
		return response, err
	}
	conn, err := s.client.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the result is already known
	return query(ctx, conn)
}

// memberWarnings derives warnings from a member's status.
func memberWarnings(endpoint string, statuses *pb.StatusResponse) (warnings []storeinfo.Warning) {
	for _, text := range statuses.GetErrors() {
		switch {
		case strings.Contains(text, pb.AlarmType_NOSPACE.String()):
			warnings = append(warnings, storeinfo.Warning{Code: "full", Text: "the etcd database is full (alarm NOSPACE), so writes fail and automatic failover is not possible; " +
				"compact and defragment it, disarm the alarm, and " + setCompaction})
		case strings.Contains(text, pb.AlarmType_CORRUPT.String()):
			warnings = append(warnings, storeinfo.Warning{Code: "corrupt", Text: "an etcd member has detected that its data differs from the other members (alarm CORRUPT); replace that member"})
		default:
			warnings = append(warnings, storeinfo.Warning{Code: "error " + endpoint, Text: fmt.Sprintf("etcd member at %s reports: %s", endpoint, text)})
		}
	}
	quota := cmp.Or(statuses.GetDbSizeQuota(), defaultQuota)
	if size := statuses.GetDbSize(); quota > 0 && float64(size) > nearQuota*float64(quota) {
		warnings = append(warnings, storeinfo.Warning{Code: "size", Text: fmt.Sprintf(
			"the etcd database at %s takes %d MiB of its %d MiB quota (--quota-backend-bytes), with %d MiB in use, and writes will fail once it is full; "+
				"compact and defragment it, and %s", endpoint, size>>20, quota>>20, statuses.GetDbSizeInUse()>>20, setCompaction)})
	}
	return warnings
}

// hasFirstRevision reports whether revision 1 is still readable, which means that etcd was never
// compacted. It returns false if the user lacks read permission.
func (s *Store) hasFirstRevision(ctx context.Context, prefix string) bool {
	err := s.do(ctx, call{name: healthCall, object: prefix, read: true}, func(ctx context.Context) error {
		_, err := s.kv.Range(ctx, &pb.RangeRequest{
			Key:          []byte(prefix),
			RangeEnd:     []byte(clientv3.GetPrefixRangeEnd(prefix)),
			Revision:     1,
			Limit:        1,
			Serializable: true,
		})
		return err
	})
	return err == nil
}

// SetEndpoints replaces the endpoints after the membership of the etcd cluster has changed. They
// must use the same scheme as Config.Endpoints. Sessions, watches and the connections to the
// remaining members are not affected. An empty list is ignored.
func (s *Store) SetEndpoints(endpoints []string) {
	if len(endpoints) > 0 {
		s.client.SetEndpoints(slices.Clone(endpoints)...)
	}
}
