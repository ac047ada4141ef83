package embedded

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
)

// settingsVariable is the environment variable in which an agent passes memberSettings to its member.
// The name lacks the prefix PGHAD_, because other releases reject unknown variables with that prefix.
const settingsVariable = "_PGHAD_MEMBER"

// memberSettings is the part of the agent's configuration that the member uses. The member must not
// read the configuration file when it restarts, because the file may by then be invalid, or contain
// changes that take effect only when the agent restarts. The executable can be replaced while the agent
// runs, so the JSON format is stable.
type memberSettings struct {
	Namespace string            `json:"namespace"`
	Cluster   string            `json:"cluster"`
	Node      string            `json:"node"`
	Zone      string            `json:"zone,omitempty"`
	Endpoints []string          `json:"endpoints"`
	Members   map[string]string `json:"members"`
	Listen    string            `json:"listen"`
	DataDir   string            `json:"data_dir"`
	StateDir  string            `json:"state_dir"`

	CAFile     string `json:"ca_file"`
	CertFile   string `json:"cert_file"`
	KeyFile    string `json:"key_file"`
	ServerName string `json:"server_name"`

	Request   time.Duration `json:"request"`
	LogLevel  string        `json:"log_level"`
	LogFormat string        `json:"log_format"`
}

// environment returns the environment of the member process.
func environment(cfg *config.Config) ([]string, error) {
	own := cfg.DCS.Embedded
	files := cfg.DCS.TLS
	text, err := json.Marshal(memberSettings{
		Namespace: cfg.Namespace, Cluster: cfg.Cluster, Node: cfg.Node, Zone: cfg.Zone, Endpoints: cfg.DCS.Endpoints,
		Members: own.Members, Listen: own.Listen, DataDir: own.DataDir, StateDir: cfg.Postgres.StateDir,
		CAFile: files.CAFile, CertFile: files.CertFile, KeyFile: files.KeyFile, ServerName: files.ServerName,
		Request: cfg.Timing.Request, LogLevel: cfg.Log.Level, LogFormat: cfg.Log.Format,
	})
	if err != nil {
		return nil, fmt.Errorf("could not encode the settings of the embedded etcd member: %w", err)
	}
	env := cfg.Environment()
	if env == nil {
		env = os.Environ()
	}
	// etcd has no option that keeps the connections between members from using a proxy.
	return slices.Concat(env, []string{"NO_PROXY=*", "no_proxy=*", settingsVariable + "=" + string(text)}), nil
}

// LoadConfig returns the configuration that an agent has passed to its member process in env.
func LoadConfig(env []string) (*config.Config, error) {
	for _, variable := range slices.Backward(env) {
		text, found := strings.CutPrefix(variable, settingsVariable+"=")
		if !found {
			continue
		}
		var s memberSettings
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			return nil, fmt.Errorf("invalid value for %s: %w", settingsVariable, err)
		}
		return &config.Config{
			Namespace: s.Namespace, Cluster: s.Cluster, Node: s.Node, Zone: s.Zone,
			DCS: config.DCS{
				Type: config.StoreEmbedded, Endpoints: s.Endpoints,
				Embedded: config.Embedded{Members: s.Members, Listen: s.Listen, DataDir: s.DataDir},
				TLS:      config.TLS{CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, ServerName: s.ServerName},
			},
			Postgres: config.Postgres{StateDir: s.StateDir},
			Timing:   config.Timing{Request: s.Request},
			Log:      config.Log{Level: s.LogLevel, Format: s.LogFormat},
		}, nil
	}
	return nil, fmt.Errorf("%s is not set; restart the agent if its executable has been replaced", settingsVariable)
}
