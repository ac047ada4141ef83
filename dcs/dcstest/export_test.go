package dcstest

import "time"

// Only restricts the harness to the given cases, named Group/Case.
func (h Harness[C]) Only(cases ...string) Harness[C] {
	h.only = cases
	return h
}

// Impatient sets a short timeout for each case.
func (h Harness[C]) Impatient() Harness[C] {
	h.caseTimeout = 3 * time.Second
	return h
}

// Case describes a suite case to the suite's own tests.
type Case struct{ Name, Meaning string }

// Cases returns all cases.
func Cases() []Case {
	var all []Case
	for _, g := range groups() {
		for _, c := range g.cases {
			all = append(all, Case{Name: g.name + "/" + c.name, Meaning: c.meaning})
		}
	}
	return all
}
