package config_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestEachManagedParameterIsAProblem(t *testing.T) {
	t.Parallel()
	file := write(t, minimal+"  parameters: {archive_mode: 'on', hot_standby: 'on', port: 1}\n")
	_, err := config.Load(config.Options{File: file})
	found, ok := errors.AsType[*config.Error](err)
	require.True(t, ok, err)
	var sentences []string
	for _, problem := range found.Problems {
		if problem.Key == "postgres.parameters" {
			sentences = append(sentences, problem.Sentence)
		}
	}
	require.Len(t, sentences, 3)
	require.Contains(t, sentences[0], "postgres.archive.command")
	require.Contains(t, sentences[2], "postgres.port")
}
