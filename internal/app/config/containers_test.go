package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
)

// TestContainerExamples verifies that the environment variables in the Compose and Kubernetes
// examples form a valid and safe configuration without a file.
func TestContainerExamples(t *testing.T) {
	t.Parallel()
	var compose struct {
		Services map[string]struct {
			Environment map[string]string `yaml:"environment"`
		} `yaml:"services"`
	}
	decode(t, "compose/compose.yaml", &compose)
	for _, node := range []string{"n1", "n2", "n3"} {
		var env []string
		for name, value := range compose.Services[node].Environment {
			env = append(env, name+"="+value)
		}
		cfg, err := config.Load(config.Options{Env: env})
		require.NoError(t, err)
		require.Equal(t, node, cfg.Node)
		require.Equal(t, node == "n1", cfg.Bootstrap)
		requireProtections(t, cfg)
	}

	var set struct {
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Env []struct {
							Name, Value string
							ValueFrom   struct {
								FieldRef struct {
									FieldPath string `yaml:"fieldPath"`
								} `yaml:"fieldRef"`
							} `yaml:"valueFrom"`
						}
					}
				}
			}
		}
	}
	decode(t, "kubernetes/cluster.yaml", &set) // decodes only the first document
	password := filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(password, []byte("x"), 0o600))
	fields := map[string]string{"metadata.name": "orders-0", "status.podIP": "10.0.0.1"}
	var env []string
	for _, variable := range set.Spec.Template.Spec.Containers[0].Env {
		value := variable.Value + fields[variable.ValueFrom.FieldRef.FieldPath]
		if strings.HasSuffix(variable.Name, "_PASSWORD_FILE") {
			value = password
		}
		env = append(env, variable.Name+"="+value)
	}
	cfg, err := config.Load(config.Options{Env: env})
	require.NoError(t, err)
	require.Equal(t, "orders-0", cfg.Node)
	requireProtections(t, cfg)
}

func requireProtections(t *testing.T, cfg *config.Config) {
	t.Helper()
	require.Equal(t, "quorum", cfg.Mode)
	require.True(t, cfg.Strict)
	require.False(t, cfg.SingleNode)
	server := localnode.LocalServer(cfg)
	require.False(t, server.NoCommitModule)
	require.False(t, server.NoGuard)
}

func decode(t *testing.T, name string, into any) {
	t.Helper()
	file, err := os.Open("../../../examples/" + name)
	require.NoError(t, err)
	defer file.Close() //nolint:errcheck // the file is only read
	require.NoError(t, yaml.NewDecoder(file).Decode(into))
}
