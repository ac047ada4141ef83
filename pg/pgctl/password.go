package pgctl

import (
	"errors"
	"os"
	"strings"
	"sync"

	"github.com/pghad/pghad/pg"
)

// passwords holds the known passwords of the replication role. A password change is rolled out one
// node at a time, so a node keeps using the previous password until the primary has set the new
// one.
type passwords struct {
	mu     sync.Mutex // protects the fields below and the passfile
	wanted string     // the configured password
	before string     // the previously configured password; "" if unknown
	used   string     // the password in the passfile
	worked string     // the password that a server last accepted
}

// credentials manages the replication role's passwords and the passfile from which libpq reads the
// current one.
type credentials struct {
	*base
	passwords passwords
}

// replicationPassword returns the configured password.
func (c *credentials) replicationPassword() string {
	c.passwords.mu.Lock()
	defer c.passwords.mu.Unlock()
	return c.passwords.wanted
}

// candidates returns the passwords to try, starting with the one that worked most recently.
func (c *credentials) candidates() []string {
	p := &c.passwords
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

func (c *credentials) noteAccepted(password string) {
	c.passwords.mu.Lock()
	defer c.passwords.mu.Unlock()
	c.passwords.worked = password
}

// accepted returns the passwords that a witness accepts. Other nodes may still need the previous
// one until the primary has set the configured one.
func (c *credentials) accepted() []string {
	p := &c.passwords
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

// checkPasswordCurrent returns an error if the server that was just contacted accepts the previous
// password instead of the configured one. If this node became the primary, it would set its
// configured password on the role, and the other nodes could not follow it.
func (c *credentials) checkPasswordCurrent(up pg.Upstream) error {
	c.passwords.mu.Lock()
	defer c.passwords.mu.Unlock()
	if c.passwords.used == c.passwords.wanted {
		return nil
	}
	return &pg.FaultError{
		Kind: pg.ErrPassword, Address: up.Address(), Err: errors.New("server accepts the previous replication password but not the one configured on this node"),
		Remedy: "set Config.ReplicationPassword to the same value on all nodes",
	}
}

// setPassword makes password the configured password. The server uses it for its next connection.
func (c *credentials) setPassword(password string) error {
	p := &c.passwords
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used == "" { // first call in this controller
		p.used = c.readPassfile()
		p.wanted = p.used
	}
	if p.wanted != password {
		p.before = p.wanted
		p.wanted = password
	}
	if password == "" { // a witness that no longer needs one
		p.before = ""
	}
	return c.usePassword(password)
}

// usePassword writes the passfile. The caller must hold passwords.mu.
func (c *credentials) usePassword(password string) error {
	line := c.passfilePrefix() + escapePassfile(password) + "\n"
	if old, err := os.ReadFile(c.cfg.passfile()); err != nil || string(old) != line {
		if err := c.cfg.account.WriteFile(c.cfg.passfile(), []byte(line)); err != nil {
			return err
		}
	}
	c.passwords.used = password
	return nil
}

func (c *credentials) passfilePrefix() string {
	return "*:*:*:" + escapePassfile(c.cfg.ReplicationUser) + ":"
}

// readPassfile returns the password that a previous controller left in the passfile, or "" if there
// is none.
func (c *credentials) readPassfile() string {
	text, err := os.ReadFile(c.cfg.passfile())
	if err != nil {
		return ""
	}
	password, ours := strings.CutPrefix(strings.TrimSuffix(string(text), "\n"), c.passfilePrefix())
	if !ours {
		return ""
	}
	return strings.NewReplacer(`\\`, `\`, `\:`, `:`).Replace(password)
}

var errPassword = errors.New("invalid Config.ReplicationPassword: must be a single nonempty line, and the same on all nodes")

func checkPassword(password string) error {
	if strings.ContainsAny(password, "\n\r\x00") {
		return errPassword
	}
	return nil
}

func escapePassfile(text string) string {
	return strings.NewReplacer(`\`, `\\`, `:`, `\:`).Replace(text)
}
