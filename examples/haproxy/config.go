// Package haproxy embeds the example HAProxy configuration for programs that start HAProxy.
package haproxy

import _ "embed"

// Config is the content of haproxy.cfg, which uses example addresses.
//
//go:embed haproxy.cfg
var Config string
