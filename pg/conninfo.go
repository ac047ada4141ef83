package pg

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
)

// Conninfo is a parsed PostgreSQL connection string: libpq keywords and their values, in the order
// in which they were given. It does not interpret or validate the keywords.
type Conninfo []ConninfoItem

// ConninfoItem is one keyword and its value.
type ConninfoItem struct {
	Keyword string
	Value   string
}

// ParseConninfo parses a connection string in either format that libpq accepts: keyword = value
// pairs, where a value may be enclosed in single quotes and a backslash escapes a quote or
// backslash, or a URI such as "postgresql://user@host:5432/db?a=b". A repeated keyword keeps its
// first position and takes its last value.
func ParseConninfo(text string) (Conninfo, error) {
	for _, scheme := range []string{"postgresql://", "postgres://"} {
		if rest, ok := strings.CutPrefix(text, scheme); ok {
			return parseConninfoURI(rest)
		}
	}
	var items Conninfo
	rest := strings.TrimLeft(text, conninfoSpace)
	for rest != "" {
		var item ConninfoItem
		var err error
		if item, rest, err = nextConninfoItem(rest); err != nil {
			return nil, err
		}
		items = items.With(item.Keyword, item.Value)
		rest = strings.TrimLeft(rest, conninfoSpace)
	}
	return items, nil
}

const conninfoSpace = " \t\n\r\f\v"

// nextConninfoItem parses one keyword and its value, following libpq's conninfo_parse. Errors never
// include the full text, because it may contain a password.
func nextConninfoItem(text string) (item ConninfoItem, rest string, err error) {
	end := strings.IndexAny(text, "="+conninfoSpace)
	if end < 0 {
		end = len(text)
	}
	item.Keyword = text[:end]
	rest, ok := strings.CutPrefix(strings.TrimLeft(text[end:], conninfoSpace), "=")
	if !ok {
		return item, "", fmt.Errorf("invalid connection string: missing \"=\" after %q", item.Keyword)
	}
	if !isConninfoKeyword(item.Keyword) {
		return item, "", fmt.Errorf("invalid connection string: invalid keyword %q", item.Keyword)
	}
	rest = strings.TrimLeft(rest, conninfoSpace)
	quoted := strings.HasPrefix(rest, "'")
	if quoted {
		rest = rest[1:]
	}
	var value strings.Builder
	for i := 0; i < len(rest); i++ {
		switch c := rest[i]; {
		case c == '\\':
			i++
			if i < len(rest) {
				value.WriteByte(rest[i])
			}
		case quoted && c == '\'', !quoted && strings.IndexByte(conninfoSpace, c) >= 0:
			item.Value = value.String()
			return item, rest[i+1:], nil
		default:
			value.WriteByte(c)
		}
	}
	if quoted {
		return item, "", fmt.Errorf("invalid connection string: unterminated quoted value for %q", item.Keyword)
	}
	item.Value = value.String()
	return item, "", nil
}

// isConninfoKeyword reports whether s is a syntactically valid keyword. All libpq keywords are
// lower case.
func isConninfoKeyword(s string) bool {
	return s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789_") == ""
}

// parseConninfoURI parses the part of a URI that follows the scheme. Multiple hosts and their ports
// are returned as comma-separated lists.
func parseConninfoURI(text string) (Conninfo, error) {
	text, query, _ := strings.Cut(text, "?")
	authority, database, _ := strings.Cut(text, "/")
	var items Conninfo
	add := func(keyword, escaped string) error {
		value, err := url.PathUnescape(escaped)
		if err != nil || strings.ContainsRune(value, 0) {
			return fmt.Errorf("invalid connection URI: invalid percent-encoding in the value of %s", keyword)
		}
		if value != "" {
			items = items.With(keyword, value)
		}
		return nil
	}
	if at := strings.LastIndexByte(authority, '@'); at >= 0 {
		user, password, _ := strings.Cut(authority[:at], ":")
		authority = authority[at+1:]
		if err := add("user", user); err != nil {
			return nil, err
		}
		if err := add("password", password); err != nil {
			return nil, err
		}
	}
	hosts, ports, err := splitHosts(authority)
	if err != nil {
		return nil, err
	}
	for _, part := range []ConninfoItem{{"host", hosts}, {"port", ports}, {"dbname", database}} {
		if err := add(part.Keyword, part.Value); err != nil {
			return nil, err
		}
	}
	for query != "" {
		var pair string
		pair, query, _ = strings.Cut(query, "&")
		keyword, value, ok := strings.Cut(pair, "=")
		if !ok || !isConninfoKeyword(keyword) || strings.Contains(value, "=") {
			return nil, fmt.Errorf("invalid connection URI: query parameters must have the form keyword=value; write %%3D for \"=\" in a value")
		}
		if value, err = url.PathUnescape(value); err != nil || strings.ContainsRune(value, 0) {
			return nil, fmt.Errorf("invalid connection URI: invalid percent-encoding in the value of %s", keyword)
		}
		items = items.With(keyword, value)
	}
	return items, nil
}

// splitHosts splits an authority such as "a:1,[::1]:2,c" into a host list and a port list.
func splitHosts(authority string) (hosts, ports string, err error) {
	var hostList, portList []string
	for part := range strings.SplitSeq(authority, ",") {
		host := part
		port := ""
		if rest, ok := strings.CutPrefix(part, "["); ok {
			if host, port, ok = strings.Cut(rest, "]"); !ok || port != "" && port[0] != ':' {
				return "", "", fmt.Errorf("invalid connection URI: an IPv6 address must have the form [address] or [address]:port")
			}
			port = strings.TrimPrefix(port, ":")
		} else if before, after, ok := strings.CutLast(part, ":"); ok {
			host = before
			port = after
		}
		hostList = append(hostList, host)
		portList = append(portList, port)
	}
	hosts = strings.Join(hostList, ",")
	ports = strings.Join(portList, ",")
	if strings.Trim(ports, ",") == "" {
		ports = ""
	}
	return hosts, ports, nil
}

// Get returns the value of a keyword, or "" if the keyword is not set.
func (c Conninfo) Get(keyword string) string {
	for _, item := range c {
		if item.Keyword == keyword {
			return item.Value
		}
	}
	return ""
}

// With returns a copy of c with keyword set to value. An existing keyword keeps its position, and a
// new keyword is appended.
func (c Conninfo) With(keyword, value string) Conninfo {
	i := slices.IndexFunc(c, func(item ConninfoItem) bool { return item.Keyword == keyword })
	if i < 0 {
		return append(slices.Clone(c), ConninfoItem{keyword, value})
	}
	changed := slices.Clone(c)
	changed[i].Value = value
	return changed
}

// secretKeywords lists the keywords whose values must not be displayed or logged.
var secretKeywords = []string{"password", "sslpassword", "scram_client_key", "scram_server_key", "oauth_client_secret"}

// Public returns a copy of c without passwords and keys, which is safe to display or log.
func (c Conninfo) Public() Conninfo {
	isSecret := func(item ConninfoItem) bool { return slices.Contains(secretKeywords, item.Keyword) }
	return slices.DeleteFunc(slices.Clone(c), isSecret)
}

// Address returns "host:port" for display. If there are several hosts, it uses the first.
func (c Conninfo) Address() string {
	first := func(list string) string {
		value, _, _ := strings.Cut(list, ",")
		return value
	}
	host := first(c.Get("host"))
	port := first(c.Get("port"))
	if host == "" {
		host = first(c.Get("hostaddr"))
	}
	if port == "" {
		port = "5432"
	}
	return net.JoinHostPort(host, port)
}

// String returns c in libpq's keyword='value' format. The result includes passwords; use
// [Conninfo.Public] to remove them.
func (c Conninfo) String() string {
	parts := make([]string, len(c))
	for i, item := range c {
		parts[i] = item.Keyword + "=" + QuoteConninfo(item.Value)
	}
	return strings.Join(parts, " ")
}

// QuoteConninfo quotes a value for use in a keyword/value connection string.
func QuoteConninfo(value string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// QuoteIdentifier quotes a name for use in SQL, pg_hba.conf or pg_ident.conf.
func QuoteIdentifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
