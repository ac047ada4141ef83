package record

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"
)

// Config is the value of `config`, the cluster-wide configuration. The program that uses it defines
// the keys and the format of the values; Node and Operator only pass them through.
type Config struct {
	Format  int       `json:"format"`
	Version uint64    `json:"version"` // increases with each change
	Nonce   string    `json:"nonce"`   // distinguishes different records with the same version
	Changed time.Time `json:"changed"` // time of the change, for display
	By      string    `json:"by,omitempty"`
	// Values holds the keys that are set. Each node uses its local value for all other keys.
	Values map[string]json.RawMessage `json:"values"`
	// Pause shows maintenance mode to Patroni's tools, which read it from this record. Nodes use
	// the Maintenance records instead, and the leader keeps Pause consistent with them; see
	// Cluster.ShowsPause.
	Pause bool `json:"pause,omitempty"`
	// Patroni holds the Patroni configuration keys that patronictl edit-config has written directly
	// to the record. Nodes ignore them, but a program may translate them into Values. They are
	// never written back.
	Patroni map[string]json.RawMessage `json:"-"`
}

// patroniKeys lists the top-level keys of Patroni's dynamic configuration.
var patroniKeys = []string{
	"check_timeline", "failsafe_mode", "ignore_slots", "loop_wait", "master_start_timeout", "master_stop_timeout", "max_timelines_history",
	"maximum_lag_on_failover", "maximum_lag_on_syncnode", "permanent_replication_slots", "permanent_slots", "postgresql", "primary_start_timeout",
	"primary_stop_timeout", "retry_timeout", "slots", "standby_cluster", "synchronous_mode", "synchronous_mode_strict", "synchronous_node_count", "ttl",
}

// cutPatroni separates Patroni's keys from the rest of the `config` value.
func cutPatroni(data []byte) (rest []byte, patroni map[string]json.RawMessage) {
	var all map[string]json.RawMessage
	if json.Unmarshal(data, &all) != nil {
		return data, nil // the caller reports the error
	}
	for _, key := range patroniKeys {
		if value, is := all[key]; is {
			if patroni == nil {
				patroni = map[string]json.RawMessage{}
			}
			patroni[key] = value
			delete(all, key)
		}
	}
	if patroni == nil {
		return data, nil
	}
	return Encode(all), patroni
}

// WithPause returns the encoded `config` value with Pause set to on. If there is no cluster-wide
// configuration, the value contains only the pause flag, or is empty. Patroni's tools need the
// record to exist, and nodes treat both forms as no configuration.
func (c Config) WithPause(on bool) []byte {
	c.Pause = on
	switch {
	case c.Version > 0:
		return Encode(c)
	case on:
		return []byte(`{"pause":true}`)
	default:
		return nil
	}
}

// DecodeConfig decodes the value of `config`. Unlike other records, it is rejected if it has an
// unknown field, so that an operator's setting is never silently ignored. Patroni's keys are
// returned in Config.Patroni. An empty value, or one with only Pause, has version zero and means no
// configuration.
func DecodeConfig(key string, data []byte) (Config, error) {
	config, err := Decode[Config](key, data)
	if err != nil || len(data) == 0 {
		return Config{}, err
	}
	rest, patroni := cutPatroni(data)
	config = Config{}
	decoder := json.NewDecoder(bytes.NewReader(rest))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&config); err != nil {
		return Config{}, fmt.Errorf("record %s: %w", key, err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return Config{}, fmt.Errorf("record %s: unexpected data after the JSON value", key)
	}
	config.Patroni = patroni
	if reflect.DeepEqual(config, Config{Pause: config.Pause, Patroni: patroni}) {
		return config, nil
	}
	if config.Format < 1 || config.Version < 1 {
		return Config{}, fmt.Errorf("record %s: invalid format %d or version %d: both must be at least 1", key, config.Format, config.Version)
	}
	return config, nil
}

// ConfigState describes which version of `config` a node has applied.
type ConfigState struct {
	Version uint64 `json:"version"` // the applied version; 0 for none
	Nonce   string `json:"nonce,omitempty"`
	// Pending lists the keys, cluster-wide or local, whose changes require an agent restart.
	Pending []string `json:"pending,omitempty"`
	Problem string   `json:"problem,omitempty"` // why the node has not applied a newer version
	// Settings identifies the values of the settings that should be equal on all nodes, by key. Most
	// values are hashes. It is nil if the node does not publish its settings.
	Settings map[string]string `json:"settings,omitempty"`
	// Certificate is nil unless the node has a certificate from pghad init and enforces revocations.
	Certificate *NodeCertificate `json:"certificate,omitempty"`
}
