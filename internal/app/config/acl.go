package config

import (
	"encoding/base64"
	"fmt"
	"strings"
)

// ACL is one entry of dcs.acl, which grants permissions on ZooKeeper znodes.
type ACL struct {
	Scheme, ID  string
	Permissions string // letters of "cdrwa": create, delete, read, write, admin
}

const (
	allPermissions = "cdrwa"
	// neededPermissions are the permissions that pghad itself requires.
	neededPermissions = "cdrw"
)

// ParseACL parses an entry in the scheme:id:permissions syntax of the ZooKeeper shell. The ID may
// contain colons. The error message is meant to be appended to the name of the configuration key.
func ParseACL(text string) (ACL, error) {
	scheme, rest, _ := strings.Cut(text, ":")
	at := strings.LastIndexByte(rest, ':')
	if scheme == "" || at < 0 {
		return ACL{}, fmt.Errorf("%q is not a valid ACL entry; use scheme:id:permissions, as in auth::cdrwa or world:anyone:r", text)
	}
	acl := ACL{Scheme: scheme, ID: rest[:at], Permissions: rest[at+1:]}
	for _, letter := range acl.Permissions {
		if !strings.ContainsRune(allPermissions, letter) {
			return ACL{}, fmt.Errorf("%q contains the unknown permission %q; use c (create), d (delete), r (read), w (write) or a (admin)", text, string(letter))
		}
	}
	if acl.Permissions == "" {
		return ACL{}, fmt.Errorf("%q grants no permissions; add letters from cdrwa after the last colon", text)
	}
	return acl, acl.check(text)
}

// check validates the ID for ZooKeeper's built-in schemes.
func (a ACL) check(text string) error {
	switch a.Scheme {
	case "world":
		if a.ID != "anyone" {
			return fmt.Errorf("%q: the only ID in the world scheme is anyone; use world:anyone:%s", text, a.Permissions)
		}
	case "auth":
		if a.ID != "" {
			return fmt.Errorf("%q: the auth scheme refers to the authenticated user and takes no ID; use auth::%s", text, a.Permissions)
		}
	case "digest":
		user, hash, _ := strings.Cut(a.ID, ":")
		raw, err := base64.StdEncoding.DecodeString(hash)
		if err != nil || len(raw) != 20 || user == "" {
			return fmt.Errorf("the digest scheme requires the hash of user:password, not the password itself; use digest:user:hash:permissions, or auth::%s for dcs.username",
				a.Permissions) // do not print the entry, which may contain a password
		}
	}
	return nil
}

// appliesTo reports whether the entry applies to a client that logs in as the given user. The
// second result is false for schemes that only the ZooKeeper server can evaluate.
func (a ACL) appliesTo(user string) (ours, known bool) {
	switch a.Scheme {
	case "world":
		return true, true
	case "auth":
		return user != "", true
	case "digest":
		return user != "" && strings.HasPrefix(a.ID, user+":"), true
	}
	return false, false
}

func (l *loader) checkACL() {
	c := l.config.DCS
	if len(c.ACL) == 0 {
		if l.isSet("dcs.acl") {
			l.at("dcs.acl", "must not be empty; add an entry such as auth::cdrwa, or remove the key")
		}
		return
	}
	var permitted strings.Builder
	certain := true
	for _, text := range c.ACL {
		acl, err := ParseACL(text)
		if err != nil {
			l.at("dcs.acl", err.Error())
			return
		}
		if acl.Scheme == "auth" && c.Username == "" {
			l.at("dcs.acl", fmt.Sprintf("%q applies to authenticated users, but no user is configured; set dcs.username and dcs.password_file, or use another scheme", text))
			return
		}
		ours, known := acl.appliesTo(c.Username)
		if ours {
			permitted.WriteString(acl.Permissions)
		}
		certain = certain && known
	}
	missing := strings.Map(func(letter rune) rune {
		if strings.ContainsRune(permitted.String(), letter) {
			return -1
		}
		return letter
	}, neededPermissions)
	if !certain || missing == "" {
		return
	}
	add := "world:anyone:cdrwa"
	if c.Username != "" {
		add = "auth::cdrwa"
	}
	l.at("dcs.acl", fmt.Sprintf("must allow pghad to create, delete, read and write (missing: %s); add %s", missing, add))
}
