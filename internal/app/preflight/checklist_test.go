package preflight

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestStartRules(t *testing.T) {
	t.Parallel()
	fails := func(*inspection, context.Context) ([]config.Problem, error) { return nil, errors.New("failed") }
	for _, c := range []struct {
		rule           startRule
		resumes        bool
		stops, remarks bool
	}{
		{rule: notAtStart},
		{rule: advisory, remarks: true},
		{rule: advisory, resumes: true},
		{rule: required, stops: true},
		{rule: required, resumes: true},
		{rule: essential, stops: true},
		{rule: essential, resumes: true, stops: true},
	} {
		in := &inspection{resumes: c.resumes}
		checks := []check{{run: fails, start: c.rule}}
		warnings, err := in.runAtStart(t.Context(), checks)
		require.Equal(t, c.stops, err != nil, "%+v", c)
		require.Equal(t, c.remarks, len(warnings) > 0, "%+v", c)
		_, err = in.runAll(t.Context(), checks)
		require.Error(t, err, "pghad check runs every check")
	}
}
