package api

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/internal/watch"
	"github.com/pghad/pghad/pg"
)

// maxPollTime is how long GET /watch waits for a change.
const maxPollTime = 30 * time.Second

// maxWatchParameter limits the length of the parameters of GET /watch, which are kept in memory.
const maxWatchParameter = 64

// watchRequests limits the request rate of GET /watch. Every watcher polls again after each change,
// and a switchover consists of several changes.
var watchRequests = rate{perSecond: DefaultMaxWatchers, burst: 8 * DefaultMaxWatchers}

// watchState holds the response to GET /watch. It is encoded once per change and shared by all
// watchers.
type watchState struct {
	mu      sync.Mutex   // guards the fields below; never held while blocking
	report  watch.Report // without its version
	current *watchResponse
	checked time.Time
}

// watchResponse is one version of the response. It is immutable.
type watchResponse struct {
	version string
	body    []byte
	changed chan struct{} // closed when there is a newer version
}

// refreshWatch returns the current response, and wakes the watchers if it has changed. It reuses a
// response that was computed less than maxAge ago.
func (h *Handler) refreshWatch(maxAge time.Duration) *watchResponse {
	s := &h.watched
	s.mu.Lock()
	defer s.mu.Unlock()
	now := h.cfg.Clock.Now()
	if s.current != nil && now.Sub(s.checked) < maxAge {
		return s.current
	}
	s.checked = now
	_, records, _ := h.cfg.Cluster.Cluster()
	report := reportOf(h.cfg.Health.Health(), records, s.report.Address, now)
	// A node that has just started can lead before it has published its address. Watchers ignore the
	// state of such a primary, but would take its name as a confirmation that it is still open.
	if report.Primary.Address == "" && report.Primary.State == watch.Closed {
		report.Primary = watch.Server{}
	}
	if s.current != nil && reflect.DeepEqual(report, s.report) {
		return s.current
	}
	if s.current != nil {
		close(s.current.changed)
	}
	s.report = report
	report.Version = rand.Text()[:12]
	s.current = &watchResponse{version: report.Version, body: httpcommand.Encode(report), changed: make(chan struct{})}
	return s.current
}

// watch serves GET /watch.
func (h *Handler) watch(w http.ResponseWriter, r *http.Request) {
	id := strings.Clone(r.URL.Query().Get("client"))
	known := strings.Clone(r.URL.Query().Get("version"))
	if id != "" && max(len(id), len(known)) > maxWatchParameter {
		fail(w, http.StatusBadRequest, fmt.Sprintf("invalid client or version: the maximum length is %d bytes", maxWatchParameter))
		return
	}
	if c, ok := r.Context().Value(connectionKey{}).(*trackedConn); ok && !c.listener.admitWatcher(c) {
		w.Header().Set("Retry-After", "5")
		w.Header().Set("Connection", "close")
		fail(w, http.StatusServiceUnavailable, "too many watching clients; retry later")
		return
	}
	ctx, stop := httpcommand.LongRunning(h.lifetime, w, r)
	defer stop()
	w.Header().Set("Content-Type", "application/json")
	s := stream{handler: h, w: w, control: http.NewResponseController(w)}
	deadline := h.cfg.Clock.Now().Add(maxPollTime)
	defer func() {
		if r.Context().Err() != nil {
			h.followers.forget(id)
		}
	}()
	for {
		if id != "" || known != "" { // a drain does not wait for one-off requests
			h.followers.note(id, known, h.cfg.Clock.Now())
		}
		// A write lease can expire without a new status, for example if the node's loop hangs.
		response := h.refreshWatch(watch.KeepAlive / 10)
		if response.version != known || ctx.Err() != nil || !h.cfg.Clock.Now().Before(deadline) {
			_ = s.send(response.body) // an error means that the client has disconnected
			return
		}
		keepAlive := h.cfg.Clock.Timer(watch.KeepAlive)
		select {
		case <-response.changed:
		case <-ctx.Done():
		case <-keepAlive.C:
			if s.send([]byte{'\n'}) != nil {
				return
			}
		}
		keepAlive.Stop()
	}
}

// reportOf builds a node's report. The address argument is the node's last known address, which is
// needed while its member record is missing.
func reportOf(health Health, records *stored.Cluster, address string, now time.Time) watch.Report {
	report := watch.Report{
		Cluster: health.cluster, Role: watch.RoleNone, Agents: []string{},
		Node:     health.name,
		Address:  address,
		Timeline: uint32(health.server.Timeline),
		State:    watch.Closed,
	}
	if health.server.Role == pg.RoleStandby && !health.witness {
		report.Role = watch.RoleReplica
	}
	report.Unconfirmed = health.isUnconfirmedPrimary(now)
	if records == nil {
		return report
	}
	for _, m := range records.Members {
		if m.Value.APIURL != "" {
			report.Agents = append(report.Agents, m.Value.APIURL)
		}
	}
	report.Site = siteOf(records, health.cluster, health.name)
	if published := addressOf(records, health.name); published != "" && !health.witness { // clients try every address that they learn
		report.Address = published
	}
	leaving := health.leaving
	// Watchers connect directly to PostgreSQL, and can still read from a primary that cannot commit.
	health.leaving = false
	health.PoolerClosed = false
	health.cannotCommit = false
	checks := health.evaluate(now, limits{})
	servesReads := health.term == 0 && (checks.replica || checks.standby)
	if checks.primary || servesReads {
		report.State = watch.Open
		if leaving {
			report.State = watch.Draining
		}
	}
	if health.term > 0 {
		report.Role = watch.RolePrimary
		report.Term = health.term
		if term, ok := records.History.Value.Find(health.term); ok { // the server's own is unknown during a failed check
			report.Timeline = uint32(term.Timeline)
		}
		report.Primary = report.Server
		return report
	}
	report.Primary = recordedPrimary(records)
	if report.Primary.Node != "" && (report.Primary.Node == health.name || now.Sub(health.seenStore) >= health.ttl) {
		report.Primary.State = watch.Closed // the records are outdated
	}
	return report
}

// siteOf describes a node's cluster as one of two sites, or returns nil if it has no other.
func siteOf(records *stored.Cluster, cluster, node string) *watch.Site {
	other, otherHosts := clusterstate.OtherSite(*records)
	if other == "" {
		return nil
	}
	own, _ := records.Member(node)
	site := &watch.Site{
		Other:         other,
		OtherAgents:   watch.URLsLike(own.APIURL, otherHosts),
		Standby:       records.Follows(),
		Hosts:         clusterstate.ServerHosts(*records),
		Archives:      clusterstate.Archives(*records),
		RevokedBefore: certs.Revocations{Cluster: cluster, Before: records.Certificates.Value.RevokedBefore}.Own(),
	}
	if standby := records.Quorum.Value.Standby; standby != nil {
		source := records.Status.Value.Source
		leader, _ := records.Member(records.StandbyLeader.Holder)
		site.Incomplete = slices.Contains(leader.WarningCodes, string(warn.SiteIncomplete))
		site.Shipped = standby.Shipped
		site.Streams = source != nil && source.Streams
	}
	if history := records.History.Value; len(history) > 0 {
		site.Since, _ = time.Parse(time.RFC3339, history[0].At) // An unknown time is the earliest.
	}
	return site
}

// isUnconfirmedPrimary reports whether the server accepts writes without a write lease, as it does in
// maintenance mode while the store is unavailable or empty. Outside that mode, it is about to be fenced.
func (h Health) isUnconfirmedPrimary(now time.Time) bool {
	hasWriteLease := now.Before(h.writableUntil)
	anotherLeads := h.Leader != "" && h.Leader != h.name
	runsAsPrimary := h.server.Health == pg.HealthAlive && h.server.Role == pg.RolePrimary
	openToClients := h.server.GateOpen && !h.leaving
	return h.maintenance && !hasWriteLease && !anotherLeads && runsAsPrimary && openToClients
}

// recordedPrimary returns the primary according to the records, or zero if there is no leader.
func recordedPrimary(records *stored.Cluster) watch.Server {
	term, err := records.InOffice()
	if err != nil {
		return watch.Server{}
	}
	primary := watch.Server{
		Node:     term.Primary,
		Address:  addressOf(records, term.Primary),
		Term:     term.ID,
		Timeline: uint32(term.Timeline),
		State:    watch.Closed,
	}
	status := records.Status.Value
	if status.Term == term.ID && status.Gate == "open" && records.SwitchoverState.Value != record.SwitchoverStopping {
		primary.State = watch.Open
	}
	return primary
}

// addressOf returns the published host:port of a node's server, or "" if there is none.
func addressOf(records *stored.Cluster, node string) string {
	member, _ := records.Member(node)
	host, port, err := member.Address()
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}
