package config_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

var witness = strings.Replace(minimal, "data_dir: /data", "state_dir: /state", 1) + "witness: {enabled: true}\n"

func TestWitness(t *testing.T) {
	t.Parallel()
	cfg := load(t, witness, "PGHAD_ZONE=third", "PGHAD_POSTGRES_PARAMETERS={work_mem: 4MB}")
	require.Equal(t, config.Witness{Enabled: true, Dir: "/state/witness"}, cfg.Witness)
	for _, s := range cfg.SharedSettings() {
		require.NotRegexp(t, "^(zone|witness)", s.Key, "a bundle must not copy the key to another node")
	}
	require.Equal(t, cfg.Witness, load(t, written(t, cfg, false), "PGHAD_POSTGRES_REPLICATION_PASSWORD=x").Witness)

	_, keys, pending, err := cfg.Effective(load(t, witness, "PGHAD_WITNESS_MAX_WAL_SIZE=1GB", "PGHAD_POSTGRES_PARAMETERS={work_mem: 4MB}"))
	require.NoError(t, err)
	require.Equal(t, []string{"zone", "witness.max_wal_size"}, keys)
	require.Empty(t, pending)
}

func TestWitnessProblems(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ text, env, key string }{
		{witness, "PGHAD_BOOTSTRAP=true", "bootstrap"},
		{witness, "PGHAD_POSTGRES_DATA_DIR=/data", "postgres.data_dir"},
		{witness, "PGHAD_TAGS_CLONEFROM=true", "tags.clonefrom"},
		{witness, "PGHAD_WITNESS_DIR=/state", "witness.dir"},
		{witness, "PGHAD_WITNESS_DIR=wal", "witness.dir"},
		{witness, "PGHAD_WITNESS_MAX_WAL_SIZE=20", "witness.max_wal_size"},
		{strings.Replace(witness, "  state_dir: /state\n", "", 1), "", "postgres.state_dir"},
		{minimal, "PGHAD_WITNESS_DIR=/wal", "witness.dir"},
		{minimal, "PGHAD_ZONE=East 1", "zone"},
	} {
		_, err := config.Load(config.Options{File: write(t, test.text), Env: []string{test.env}})
		var problems *config.Error
		require.ErrorAs(t, err, &problems, test.env)
		require.Len(t, problems.Problems, 1, test.env)
		require.Equal(t, test.key, problems.Problems[0].Key)
	}
}
