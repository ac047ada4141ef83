package daemon

import (
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
)

// These functions have moved, and some callers still use their former names.
var (
	NewReading    = clusterview.NewReading
	Standalone    = localnode.Standalone
	SurveyArchive = preflight.SurveyArchive
)
