package embedded

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
)

// etcd's own member list is authoritative. The lists in the configuration file only describe the
// membership at the time when the node joined, so each node saves the current list in
// membershipFile and uses it to find the other members.
const membershipFile = "members.json"

// membershipList is the content of membershipFile.
type membershipList struct {
	// Configured is the value of dcs.endpoints when the list was saved. If that key has changed
	// since, the configuration is newer, and the list is ignored.
	Configured []string          `json:"configured"`
	Peers      map[string]string `json:"peers"`   // peer URLs by node name
	Clients    map[string]string `json:"clients"` // client URLs by node name
}

// membershipPath returns the path of membershipFile, or "" for a configuration without directories.
// A node that runs no member keeps the file in its state directory.
func membershipPath(cfg *config.Config) string {
	dir := cmp.Or(cfg.DCS.Embedded.DataDir, cfg.Postgres.StateDir)
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, membershipFile)
}

func readMembership(cfg *config.Config) (list membershipList, valid bool) {
	list, _, err := host.StateFile[membershipList]{Path: membershipPath(cfg)}.Read()
	complete := len(list.Peers) > 0 && len(list.Clients) == len(list.Peers)
	sameEndpoints := slices.Equal(list.Configured, cfg.DCS.Endpoints)
	return list, err == nil && complete && sameEndpoints
}

// Current returns a copy of cfg in which dcs.endpoints and dcs.embedded.members list the members
// that this node saw last. The node's own addresses always come from cfg. Current returns cfg if
// the node has not saved a member list.
func Current(cfg *config.Config) *config.Config {
	list, valid := readMembership(cfg)
	if !valid {
		return cfg
	}
	if own := cfg.DCS.Embedded; own.Listen != "" {
		list.Peers[cfg.Node] = own.Members[cfg.Node]
		list.Clients[cfg.Node] = own.Listen
	}
	current := *cfg
	current.DCS.Embedded.Members = list.Peers
	current.DCS.Endpoints = slices.Sorted(maps.Values(list.Clients))
	return &current
}

// EndpointWarnings returns a warning if dcs.endpoints has an address that no member uses anymore. The
// node itself is not affected, but a copy of its file on another host has no saved member list.
func EndpointWarnings(cfg *config.Config) []config.Problem {
	current := Current(cfg).DCS.Endpoints
	stale := slices.DeleteFunc(slices.Clone(cfg.DCS.Endpoints), func(e string) bool { return slices.Contains(current, e) })
	if len(stale) == 0 {
		return nil
	}
	return []config.Problem{cfg.Remark("dcs.endpoints", fmt.Sprintf(
		"no member of the embedded etcd uses %s anymore; this node knows the current members, but a copy of this file on another host needs [%s]",
		strings.Join(stale, ", "), strings.Join(current, ", ")))}
}

// Remember saves the member list for Current, if it has changed. An added member that has never
// started has no name and is omitted.
func Remember(cfg *config.Config, members []Info) error {
	list := membershipList{Configured: cfg.DCS.Endpoints, Peers: map[string]string{}, Clients: map[string]string{}}
	for _, m := range members {
		switch {
		case m.Node == "":
		case m.clientURL == "": // An initial member has not started yet, so the configuration is current.
			return nil
		default:
			list.Peers[m.Node] = m.URL
			list.Clients[m.Node] = m.clientURL
		}
	}
	saved, valid := readMembership(cfg)
	if valid && maps.Equal(saved.Peers, list.Peers) && maps.Equal(saved.Clients, list.Clients) {
		return nil
	}
	data, err := json.Marshal(list)
	if err == nil {
		err = durable.WriteFile(membershipPath(cfg), data)
	}
	if err != nil {
		return fmt.Errorf("could not save the member list of the embedded etcd: %w", err)
	}
	return nil
}

// followMembership keeps membershipFile up to date until ctx is canceled. If the node has moved, it
// also registers the member's new peer URL. Until then, the other members cannot connect to this
// member, but it can communicate with them over the connections that it opens itself.
func followMembership(ctx context.Context, cfg *config.Config, member *runningMember, logger *slog.Logger) {
	server := member.Server
	select {
	case <-server.ReadyNotify(): // A member that is still replaying its log has an outdated list.
	case <-ctx.Done():
		return
	}
	logged := ""
	for {
		err := updatePeerURL(ctx, cfg, member, logger)
		if err == nil {
			err = Remember(cfg, localMembers(server))
		}
		if err != nil && err.Error() != logged && ctx.Err() == nil {
			logged = err.Error()
			logger.WarnContext(ctx, "could not update the membership of the embedded etcd; retrying", "error", err)
		}
		if timectx.AwaitTick(ctx, 2*pollInterval) != nil {
			return
		}
	}
}

func updatePeerURL(ctx context.Context, cfg *config.Config, member *runningMember, logger *slog.Logger) error {
	server := member.Server
	own := server.Cluster().Member(server.MemberID())
	url := server.Cfg.PeerURLs.StringSlice()
	if own == nil || slices.Equal(own.PeerURLs, url) {
		return nil
	}
	// A copy that took the registered address would turn the original into the copy.
	switch original, answered := member.copies.findOriginal(ctx, allMembers); {
	case original != "":
		return errCopy
	case !answered && len(server.Cluster().Members()) > 1:
		return fmt.Errorf("could not register the peer URL %s: no member has confirmed that %s is unused", url[0], own.PeerURLs[0])
	}
	own.PeerURLs = url
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := server.UpdateMember(ctx, *own); err != nil {
		return fmt.Errorf("could not register the peer URL %s: %w", url[0], err)
	}
	logger.InfoContext(ctx, "embedded etcd member has moved to a new address", "peer_url", cfg.DCS.Embedded.Members[cfg.Node])
	return nil
}

// localMembers returns the members according to the local server.
func localMembers(server *etcdserver.EtcdServer) (members []Info) {
	for _, m := range server.Cluster().Members() {
		members = append(members, newInfo(m.Name, m.PeerURLs, m.ClientURLs))
	}
	return members
}
