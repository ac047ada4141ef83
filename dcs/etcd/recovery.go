package etcd

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// startOver applies the rule of package recovery. A restored etcd, for example, does not reject an old
// token, but waits for the Raft index in it. gRPC reconnects by itself.
func (s *Store) startOver(failedMember string) {
	s.login.forget()
	s.route.leave(failedMember)
	for _, conn := range s.dialer.Abandon() {
		_ = conn.Close() // gRPC may have closed it
	}
}

// connectsDirectly reports whether all endpoints are reached over TCP without a proxy. Otherwise only gRPC's
// own dialer works.
func (c Config) connectsDirectly() bool {
	return !slices.ContainsFunc(c.Endpoints, func(endpoint string) bool {
		host := endpoint
		if u, err := url.Parse(endpoint); err == nil && u.Host != "" {
			host = u.Host
		}
		proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: host}})
		usesProxy := !c.NoProxy && (proxy != nil || err != nil)
		isUnixSocket := strings.HasPrefix(endpoint, "unix:") || strings.HasPrefix(endpoint, "unixs:")
		return isUnixSocket || usesProxy
	})
}
