package embedded

import (
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
)

// RecoveryHint is the advice for an embedded etcd that has no majority for an unknown reason.
const RecoveryHint = "check that pghad is running on a majority of the nodes, and that they can reach each other"

// Diagnose probes the members of an embedded etcd that has no majority, and describes their states
// for the operator.
func Diagnose(ctx context.Context, cfg *config.Config) string {
	list, saved := readMembership(cfg)
	cfg = Current(cfg)
	probing, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	states, err := probeMembers(probing, cfg, cfg.DCS.Embedded.Members)
	if err != nil || len(states) == 0 || ctx.Err() != nil {
		return RecoveryHint
	}
	for _, state := range states {
		if state.refuses {
			return certs.ErrRevoked.Error()
		}
	}
	if saved && list.Peers[cfg.Node] == "" { // This node is not a member, so it has lost no data.
		delete(states, cfg.Node)
	}
	text := describeStates(states) + "; " + advise(cfg, states)
	if err := checkDisk(cfg.DCS.Embedded.DataDir); err != nil && !states[cfg.Node].reachable {
		text += "; on " + cfg.Node + ", " + err.Error()
	}
	return text
}

// These are the common results of peerState.String.
const (
	isRunning     = "running"
	isEmpty       = "without data"
	isStopped     = "not running"
	isUnreachable = "unreachable"
	isStalled     = "accepting connections but not responding"
	isExpired     = "with an expired certificate"
)

// String describes the state. The text is the same for each attempt, so that it is logged only once.
func (s peerState) String() string {
	failure, isNetwork := errors.AsType[net.Error](s.err)
	switch {
	case s.empty:
		return isEmpty
	case s.reachable:
		return isRunning
	case errors.Is(s.err, syscall.ECONNREFUSED):
		return isStopped
	case isNetwork && failure.Timeout() && s.connected:
		return isStalled
	case isNetwork && failure.Timeout(), errors.Is(s.err, syscall.EHOSTUNREACH), errors.Is(s.err, syscall.ENETUNREACH):
		return isUnreachable
	case s.expiredCertificate() != nil:
		return isExpired
	}
	cause := s.err
	for errors.Unwrap(cause) != nil { // The wrappers contain the local port.
		cause = errors.Unwrap(cause)
	}
	return "rejecting the connection (" + cause.Error() + ")"
}

// expiredCertificate returns the member's certificate or its CA, if the probe failed because that has
// expired. Otherwise it returns nil.
func (s peerState) expiredCertificate() *x509.Certificate {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](s.err)
	if !ok || invalid.Reason != x509.Expired {
		return nil
	}
	if time.Now().Before(invalid.Cert.NotAfter) { // The reason also covers a certificate that is not valid yet.
		return nil
	}
	return invalid.Cert
}

// describeStates describes the members, and groups those that are in the same state.
func describeStates(states map[string]peerState) string {
	groups := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(states)) {
		state := states[node].String()
		groups[state] = append(groups[state], node)
	}
	var clauses []string
	for _, state := range slices.Sorted(maps.Keys(groups)) {
		clauses = append(clauses, "members "+state+": "+strings.Join(groups[state], ", "))
	}
	return strings.Join(clauses, "; ")
}

// renewalHint returns the advice for a member's expired certificate or CA.
func renewalHint(cfg *config.Config, expired *x509.Certificate) string {
	text, _ := os.ReadFile(cfg.DCS.TLS.CAFile) // Without the file, no newer CA is known.
	isValid := func(ca *x509.Certificate) bool { return time.Now().Before(ca.NotAfter) }
	// The first step of a replacement of the CA has been done, so the certificates are next.
	if certs.FromInit(expired) && slices.ContainsFunc(certs.Parse(text), isValid) {
		return certs.CertificateRenewal
	}
	return certs.RenewalHint(expired)
}

// advise returns the next step for the operator. A repair discards the newest records of the other
// members and can create a second cluster, so advise suggests it only if enough members report that
// they have lost their data. A member that does not respond may be intact.
func advise(cfg *config.Config, states map[string]peerState) string {
	var running []string
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if cert := states[node].expiredCertificate(); cert != nil {
			return "for the certificate of " + node + ", " + renewalHint(cfg, cert)
		}
		if states[node].String() == isRunning {
			running = append(running, node)
		}
	}
	var lost, unreachable, stalled int
	for _, state := range states {
		switch {
		case state.String() == isUnreachable:
			unreachable++
		case state.String() == isStalled:
			stalled++
		// An initial member of a new store also has no data until it starts.
		case state.empty && len(running) > 0 && states[running[0]].store != storeID(cfg, state.identity):
			lost++
		}
	}
	switch tolerated := (len(states) - 1) / 2; {
	case lost > tolerated:
		return "too few members have data to form a majority, so run pghad store repair on " + running[0]
	// Opening a connection takes only small packets, and the TLS handshake sends the first large ones.
	case stalled > 0:
		return "check that large packets pass between the hosts (MTU), and that those hosts are not frozen or overloaded"
	case lost+unreachable > tolerated:
		return `check the hosts, the network, and that dcs.endpoints is current; if the hosts have new addresses, run pghad readdress; ` +
			`for hosts that will not return, see "Lost majority" in /usr/share/doc/pghad/docs/runbooks.md`
	}
	return RecoveryHint
}
