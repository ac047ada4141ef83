// Package walarchive accesses a WAL archive through the user's archive and restore commands.
//
// A restore command cannot list the archive, and it reports a missing file in the same way as an
// outage. A [Shell] runs a command once and draws no conclusion from its failure. Code that needs to
// know that a file does not exist must use a [Reader], which requires evidence. A [Relay] extends that
// rule to the requests of a server in recovery.
//
// A file counts as missing only if all of this happens in order: the command fails for the file,
// the archive returns another file, the command fails for the file again with the same exit status
// as for a name that cannot exist, and the archive returns another file. A replica that catches up
// from the archive needs no such evidence, because it is re-cloned if a file is unavailable.
package walarchive
