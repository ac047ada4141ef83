// Package process starts and finds the processes of one PostgreSQL server. The server can run as a
// child process, through user-supplied commands, or under pghad-guard, in which case this package
// maintains the connection to the guard. The package also runs the tools that operate on the data
// directory while the server is stopped.
package process
