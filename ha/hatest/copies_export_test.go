package hatest

// The simulation of two clusters is exported only to this package's tests.
type (
	CopiesPlan   = copiesPlan
	CopiesStep   = copiesStep
	CopiesResult = copiesResult
)

var (
	NewCopiesPlan   = newCopiesPlan
	ParseCopiesPlan = parseCopiesPlan
	SimulateCopies  = simulateCopies
)
