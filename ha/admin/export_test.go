package admin

// CandidateOf exposes SwitchoverPreview.candidate to tests.
var CandidateOf = SwitchoverPreview.candidate
