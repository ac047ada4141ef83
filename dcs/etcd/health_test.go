package etcd_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

func codesOf(warnings []storeinfo.Warning) string {
	var all []string
	for _, w := range warnings {
		code, _, _ := strings.Cut(w.Code, " ")
		all = append(all, code)
	}
	return strings.Join(all, ",")
}

// health calls Health until a member responds within its fixed timeout of one second.
func health(t *testing.T, s *etcd.Store, prefix string) (warnings []storeinfo.Warning) {
	t.Helper()
	require.NoError(t, retry(t, func(ctx context.Context) (err error) {
		warnings, err = s.Health(ctx, prefix)
		return err
	}))
	return warnings
}

func TestHealth(t *testing.T) {
	t.Parallel()
	nothing := func(context.Context) error { return nil }
	compacted := func(context.Context) error { return rpctypes.ErrGRPCCompacted }
	denied := func(context.Context) error { return rpctypes.ErrGRPCPermissionDenied }
	at := func(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} }
	const mega = 1 << 20
	tests := []struct {
		name   string
		answer func(context.Context) error // response to a read of revision 1
		status *pb.StatusResponse
		want   string
	}{
		{"young", nothing, &pb.StatusResponse{Header: at(100), DbSize: mega}, ""},
		{"never compacted", nothing, &pb.StatusResponse{Header: at(1_000_000), DbSize: mega}, "compaction"},
		{"compacted", compacted, &pb.StatusResponse{Header: at(1_000_000), DbSize: mega}, ""},
		{"read denied", denied, &pb.StatusResponse{Header: at(1_000_000), DbSize: mega}, ""},
		{"large, quota not reported", compacted, &pb.StatusResponse{Header: at(1), DbSize: 1900 * mega}, "size"},
		{"large, within quota", compacted, &pb.StatusResponse{Header: at(1), DbSize: 1900 * mega, DbSizeQuota: 8000 * mega}, ""},
		{"full", compacted, &pb.StatusResponse{Header: at(1), Errors: []string{"memberID:1 alarm:NOSPACE "}}, "full"},
		{"corrupt", compacted, &pb.StatusResponse{Header: at(1), Errors: []string{"memberID:1 alarm:CORRUPT "}}, "corrupt"},
		{"without a leader", compacted, &pb.StatusResponse{Header: at(1), Errors: []string{"etcdserver: no leader"}}, "error"},
		{"status denied", nothing, nil, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			_, endpoint := startFake(t, &fakeServer{answer: tt.answer, status: tt.status})
			s := open(t, etcd.Config{Endpoints: []string{endpoint}})
			warnings := health(t, s, "/service/orders/")
			require.Equal(t, tt.want, codesOf(warnings), "%v", warnings)
		})
	}
	_, there := startFake(t, &fakeServer{answer: compacted, status: &pb.StatusResponse{Header: at(1)}})
	warnings := health(t, open(t, etcd.Config{Endpoints: []string{there, "127.0.0.1:1"}}), "/")
	require.Equal(t, "silent", codesOf(warnings), "one of two members is down")
	_, err := open(t, etcd.Config{Endpoints: []string{"127.0.0.1:1"}}).Health(t.Context(), "/")
	require.ErrorIs(t, err, dcs.ErrUnavailable)
}

// TestHealthOfFullServer verifies the warning from a real server that has exceeded its quota.
func TestHealthOfFullServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartEtcd(t, "--quota-backend-bytes=2000000")
	s := open(t, etcd.Config{Endpoints: server.Endpoints()})
	require.Empty(t, health(t, s, "/"))
	client := admin(t, server, clientv3.Config{})
	var err error
	for err == nil {
		_, err = client.Put(t.Context(), "/k", strings.Repeat("x", 500_000))
	}
	require.ErrorIs(t, err, rpctypes.ErrNoSpace)
	require.Contains(t, codesOf(health(t, s, "/")), "full")
}
