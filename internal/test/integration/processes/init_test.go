package processes_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/test/testbed"
)

// pollInterval is the interval for polling conditions that cannot be watched.
const pollInterval = 200 * time.Millisecond

var initNodes = []string{"n1", "n2", "n3"}

// site is a cluster from `pghad init` on loopback addresses. Node n1 starts as the primary.
type site struct {
	*testbed.Site
	t *testing.T
}

// newSite configures the nodes without starting them.
func newSite(t *testing.T, subnet string) site {
	t.Helper()
	testbed.NeedPostgres(t)
	slots <- struct{}{}
	t.Cleanup(func() { <-slots })
	s := site{testbed.StartSite(t, testbed.Site{Dir: testbed.Dir(t), Binary: program(t), Subnet: subnet}), t}
	require.NoError(t, s.Init(testbed.Layout{Cluster: "orders", Names: initNodes}))
	return s
}

func (s site) until(what string, check func() error) {
	s.t.Helper()
	testbed.Await(s.t, 2*waitTimeout, 2*pollInterval, what, func(context.Context) error { return check() })
}

// repeat runs a command until it succeeds.
func (s site) repeat(host string, args ...string) {
	s.t.Helper()
	s.until(fmt.Sprint(args), func() error {
		_, err := s.Run(host, args...)
		return err
	})
}

// awaitList waits until the output of `pghad list` on a host is as expected.
func (s site) awaitList(host, what string, good func(view.View) bool) {
	s.t.Helper()
	s.until(what, func() error {
		var listed view.View
		err := s.List(host, &listed)
		if err == nil && !good(listed) {
			err = fmt.Errorf("unexpected state: %+v", listed)
		}
		return err
	})
}

// psql returns the command that runs a statement on the primary.
func psql(statement string) []string {
	return []string{"psql", "--", "-U", "postgres", "-d", "postgres", "-XqAtc", statement}
}

func (s site) sql(statement string) string {
	s.t.Helper()
	return s.Must("n1", psql(statement)...)
}
