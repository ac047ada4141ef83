package pgctl

import "github.com/pghad/pghad/internal/postgres/servercheck"

// Inspect returns the checks that pghad's own commands need in addition to [Check]. Its result is
// internal to this module and may change in any release.
func Inspect(config Config) servercheck.Inspector { return inspector{config} }

type inspector struct{ config Config }
