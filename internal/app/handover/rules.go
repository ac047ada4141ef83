package handover

import (
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file interprets the settings and access rules that both directions carry over.

// Resolve returns the absolute form of a path that may be relative to dir.
func Resolve(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// SplitList splits the value of a parameter such as listen_addresses.
func SplitList(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		item = strings.Trim(item, ` "`)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

// LinesOf formats rules, one per line.
func LinesOf(rules []conf.Rule) (lines []string) {
	for _, rule := range rules {
		lines = append(lines, rule.String())
	}
	return lines
}

// UsesClientCertificates reports whether a rule verifies the certificate of a client.
func UsesClientCertificates(rule conf.Rule) bool {
	host, isHost := rule.Host()
	return isHost && host.VerifiesCertificate()
}

// These are the positions of the fields in a local rule of pg_hba.conf.
const (
	typeField = iota
	databaseField
	userField
	LocalMethodField
)

// CoversLocalSuperuser reports whether a rule applies to the superuser's logins on the socket, for
// all databases.
func CoversLocalSuperuser(rule conf.Rule) bool {
	if len(rule) <= LocalMethodField || rule[typeField].Value() != "local" {
		return false
	}
	coversRole := rule[userField].HasKeyword("all") || rule[userField].Contains(Superuser)
	return coversRole && rule[databaseField].HasKeyword("all")
}

// MayCoverLocalSuperuser reports whether a rule may apply to one of the superuser's SQL sessions on
// the socket.
func MayCoverLocalSuperuser(rule conf.Rule) bool {
	if len(rule) <= LocalMethodField || rule[typeField].Value() != "local" || rule[databaseField].String() == "replication" {
		return false
	}
	return rule[userField].MayCover(Superuser)
}
