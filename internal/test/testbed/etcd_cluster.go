package testbed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
)

// EtcdCluster is an etcd cluster. It is available while a majority of its members is running.
type EtcdCluster struct{ group[*EtcdServer] }

// NewEtcdCluster prepares a cluster of n members without starting them. It returns an error if etcd
// is not installed. TLS is supported only for standalone servers. On a Net, the hosts are named
// etcd1, etcd2 and so on.
func NewEtcdCluster(cfg EtcdConfig, n int) (*EtcdCluster, error) {
	if cfg.TLS != nil {
		return nil, errors.New("TLS is not supported for an etcd cluster")
	}
	c := &EtcdCluster{}
	for i := range n {
		name := fmt.Sprintf("etcd%d", i+1)
		host, err := cfg.Net.HostOf(name)
		if err != nil {
			return nil, err
		}
		cfg.Host = host
		s, err := newEtcdServer(cfg, name)
		if err != nil {
			return nil, err
		}
		c.members = append(c.members, s)
	}
	for _, s := range c.members {
		s.members = c.members
	}
	return c, nil
}

// Endpoints returns the client URLs of all members.
func (c *EtcdCluster) Endpoints() []string {
	var urls []string
	for _, s := range c.members {
		urls = append(urls, s.Endpoints()...)
	}
	return urls
}

// leads reports whether the server is the Raft leader.
func (s *EtcdServer) leads(ctx context.Context) (bool, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.cfg.Host.url(s.client)+"/v3/maintenance/status", bytes.NewBufferString("{}"))
	if err != nil {
		return false, fmt.Errorf("create etcd status request: %w", err)
	}
	transport := &http.Transport{DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return false, fmt.Errorf("query etcd status: %w", err)
	}
	defer func() { _ = response.Body.Close() }()
	var status struct {
		Header struct {
			MemberID string `json:"member_id"`
		} `json:"header"`
		Leader string `json:"leader"`
	}
	if err := json.NewDecoder(response.Body).Decode(&status); err != nil {
		return false, fmt.Errorf("read etcd's status: %w", err)
	}
	return status.Leader != "" && status.Leader == status.Header.MemberID, nil
}

// StartEtcdCluster starts a cluster for a test and stops it at cleanup. It skips or fails the test
// like NeedEtcd. If cfg.Dir is empty, the test's temporary directory is used.
func StartEtcdCluster(tb TB, cfg EtcdConfig, n int) *EtcdCluster {
	tb.Helper()
	if cfg.Binary == "" {
		cfg.Binary = NeedEtcd(tb)
	}
	if cfg.Dir == "" {
		cfg.Dir = Dir(tb)
	}
	c, err := NewEtcdCluster(cfg, n)
	startFor(tb, "the etcd cluster", c, err)
	return c
}

// BuildEtcd builds the etcd version that go.mod requires into dir and returns the path of the
// executable. That version is much newer than the one in some distributions.
func BuildEtcd(ctx context.Context, dir string) (string, error) {
	program := filepath.Join(dir, "etcd")
	// pghad embeds most of etcd, so using the same build flags lets this build hit the cache.
	cmd := exec.CommandContext(ctx, "go", "build", "-ldflags=-s -w", "-o", program, "go.etcd.io/etcd/server/v3") //nolint:gosec // The directory is the caller's.
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build etcd: %w: %s", err, bytes.TrimSpace(output))
	}
	return program, nil
}
