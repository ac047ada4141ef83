package stored

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"

	"github.com/pghad/pghad/ha/record"
)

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

// EncodeWithPause returns the encoded `config` value with Pause set to on. If there is no cluster-wide
// configuration, the value contains only the pause flag, or is empty. Patroni's tools need the
// record to exist, and nodes treat both forms as no configuration.
func EncodeWithPause(c record.Config, on bool) []byte {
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
func DecodeConfig(key string, data []byte) (record.Config, error) {
	config, err := Decode[record.Config](key, data)
	if err != nil || len(data) == 0 {
		return record.Config{}, err
	}
	rest, patroni := cutPatroni(data)
	config = record.Config{}
	decoder := json.NewDecoder(bytes.NewReader(rest))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&config); err != nil {
		return record.Config{}, fmt.Errorf("record %s: %w", key, err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return record.Config{}, fmt.Errorf("record %s: unexpected data after the JSON value", key)
	}
	config.Patroni = patroni
	if reflect.DeepEqual(config, record.Config{Pause: config.Pause, Patroni: patroni}) {
		return config, nil
	}
	if config.Format < 1 || config.Version < 1 {
		return record.Config{}, fmt.Errorf("record %s: invalid format %d or version %d: both must be at least 1", key, config.Format, config.Version)
	}
	return config, nil
}
