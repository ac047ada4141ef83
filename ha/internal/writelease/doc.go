// Package writelease tracks how long a primary may accept writes ([Lease]), and how long a member
// is bound by the promises that extend that time ([Promiser]). Both are safe for concurrent use.
// Each measures time conservatively: a host suspension can shorten a write lease and lengthen a
// promise, but never the reverse.
package writelease
