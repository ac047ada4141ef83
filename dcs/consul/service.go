package consul

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/pghad/pghad/dcs"
)

// Service describes a server in Consul's service catalog, for DNS and templates.
type Service struct {
	Name, ID string
	Address  string
	Port     int
	Tags     []string // if empty, the service is deregistered
	// Check is an optional health check URL that Consul polls every 5 s. The service is
	// discoverable only while the check passes.
	Check string
}

// Register registers a service with the Consul agent in cfg, replacing any service with the same
// ID.
func Register(ctx context.Context, cfg Config, service Service) error {
	store, err := open(cfg)
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // no call is in progress
	path := "/v1/agent/service/deregister/" + url.PathEscape(service.ID)
	var body []byte
	if len(service.Tags) > 0 {
		definition := map[string]any{"Name": service.Name, "ID": service.ID, "Address": service.Address, "Port": service.Port, "Tags": service.Tags}
		if service.Check != "" {
			definition["Check"] = map[string]any{"HTTP": service.Check, "Interval": "5s", "TLSSkipVerify": true}
		}
		path = "/v1/agent/service/register"
		if body, err = json.Marshal(definition); err != nil {
			return fmt.Errorf("service %s: %w: %w", service.ID, dcs.ErrInvalid, err)
		}
	}
	answer, err := store.key.request(ctx, http.MethodPut, path, url.Values{}, body)
	alreadyDeregistered := len(service.Tags) == 0 && answer.Status == http.StatusNotFound
	if err == nil && answer.Status != http.StatusOK && !alreadyDeregistered {
		err = answer.Refusal()
	}
	if err != nil {
		return fmt.Errorf("register service %s with Consul: %w", service.ID, err)
	}
	return nil
}
