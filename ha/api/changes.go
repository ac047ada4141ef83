package api

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
)

// admitChange returns the reason why CredentialsConfig.AllowChanges denies a request, or nil.
func (h *Handler) admitChange(r *http.Request) *denial {
	current := h.cfg.Credentials.version()
	if current == nil || len(current.cfg.AllowChanges) == 0 {
		return nil
	}
	onlyReads := slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions}, r.Method)
	// The primary's write lease must not depend on the store or on DNS.
	isHeartbeat := r.URL.Path == promisePath
	if onlyReads || isHeartbeat {
		return nil
	}
	remote, _ := netip.ParseAddrPort(r.RemoteAddr) // The zero address matches nothing.
	client := remote.Addr().Unmap().WithZone("")
	isListed := slices.ContainsFunc(current.cfg.AllowChanges, func(network netip.Prefix) bool { return network.Contains(client) })
	if isListed || h.isNode(r.Context(), client) {
		return nil
	}
	return &denial{status: http.StatusForbidden, reason: "the client address is not in the allowlist for changes"}
}

// isNode reports whether one of the cluster's nodes advertises its API at an address.
func (h *Handler) isNode(ctx context.Context, client netip.Addr) bool {
	if h.cfg.Cluster == nil {
		return false
	}
	_, records, _ := h.cfg.Cluster.Cluster()
	if records == nil {
		return false
	}
	for _, member := range records.Members {
		advertised, err := url.Parse(member.Value.APIURL)
		if err != nil {
			continue
		}
		addresses, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", advertised.Hostname()) // An unknown name matches nothing.
		if slices.ContainsFunc(addresses, func(address netip.Addr) bool { return address.Unmap() == client }) {
			return true
		}
	}
	return false
}
