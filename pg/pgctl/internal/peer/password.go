package peer

import (
	"errors"
	"os"
	"strings"
	"sync"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Passwords holds the known passwords of the replication role, and the passfile from which libpq reads
// the current one. A password change is rolled out one node at a time, so a node keeps using the
// previous password until the primary has set the new one.
type Passwords struct {
	role  string
	file  string
	owner host.User

	mu     sync.Mutex // protects the fields below and the passfile
	wanted string     // the configured password
	before string     // the previously configured password; "" if unknown
	used   string     // the password in the passfile
	worked string     // the password that a server last accepted
}

// Configured returns the configured password.
func (p *Passwords) Configured() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.wanted
}

// candidates returns the passwords to try, starting with the one that worked most recently.
func (p *Passwords) candidates() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := []string{p.used}
	for _, other := range []string{p.wanted, p.before} {
		if other != p.used && other != "" {
			list = append(list, other)
		}
	}
	return list
}

func (p *Passwords) noteAccepted(password string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.worked = password
}

// Accepted returns the passwords that a witness accepts. Other nodes may still need the previous
// one until the primary has set the configured one.
func (p *Passwords) Accepted() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wanted == "" {
		return nil
	}
	if p.before == "" || p.worked == p.wanted {
		return []string{p.wanted}
	}
	return []string{p.wanted, p.before}
}

// checkCurrent returns an error if the server that was just contacted accepts the previous
// password instead of the configured one. If this node became the primary, it would set its
// configured password on the role, and the other nodes could not follow it.
func (p *Passwords) checkCurrent(up pg.Upstream) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used == p.wanted {
		return nil
	}
	return &pg.FaultError{
		Kind: pg.ErrPassword, Address: up.Address(), Err: errors.New("server accepts the previous replication password but not the one configured on this node"),
		Remedy: "set Config.ReplicationPassword to the same value on all nodes",
	}
}

// Set makes password the configured password. The server uses it for its next connection.
func (p *Passwords) Set(password string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used == "" { // first call in this controller
		p.used = p.readPassfile()
		p.wanted = p.used
	}
	if p.wanted != password {
		p.before = p.wanted
		p.wanted = password
	}
	if password == "" { // a witness that no longer needs one
		p.before = ""
	}
	return p.usePassword(password)
}

// SetForCheck is like Set for a check, which must not touch the passfile.
func (p *Passwords) SetForCheck(password string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted = password
	p.used = password
}

// switchTo makes one of the candidates the password in the passfile.
func (p *Passwords) switchTo(password string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usePassword(password)
}

// usePassword writes the passfile. The caller must hold mu.
func (p *Passwords) usePassword(password string) error {
	line := p.passfilePrefix() + escapePassfile(password) + "\n"
	if old, err := os.ReadFile(p.file); err != nil || string(old) != line {
		if err := p.owner.WriteFile(p.file, []byte(line)); err != nil {
			return err
		}
	}
	p.used = password
	return nil
}

func (p *Passwords) passfilePrefix() string {
	return "*:*:*:" + escapePassfile(p.role) + ":"
}

// readPassfile returns the password that a previous controller left in the passfile, or "" if there
// is none.
func (p *Passwords) readPassfile() string {
	text, err := os.ReadFile(p.file)
	if err != nil {
		return ""
	}
	password, ours := strings.CutPrefix(strings.TrimSuffix(string(text), "\n"), p.passfilePrefix())
	if !ours {
		return ""
	}
	return strings.NewReplacer(`\\`, `\`, `\:`, `:`).Replace(password)
}

func escapePassfile(text string) string {
	return strings.NewReplacer(`\`, `\\`, `:`, `\:`).Replace(text)
}
