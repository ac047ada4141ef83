// Command pghad-guard is the parent process of one PostgreSQL server, and stops the server if its
// deadline is not extended in time. See README.md for usage, and package internal/guard for the
// design.
package main

import "github.com/pghad/pghad/internal/guard/guardcmd"

func main() { guardcmd.Main() }
