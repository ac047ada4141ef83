package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/watch"
	"github.com/pghad/pghad/pg"
)

// Source is the primary of the cluster that a standby cluster replicates from.
type Source struct {
	Address  string
	SystemID string
	Major    int
}

// FindSource returns the primary among standby_cluster.hosts. It logs in as the node does.
func FindSource(ctx context.Context, cfg *config.Config) (Source, error) {
	var failures []error
	for _, up := range cfg.StandbyCluster.Servers() {
		source, err := identifyPrimary(ctx, cfg, up)
		if err == nil {
			return source, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", up.Address(), err))
	}
	if len(failures) == 0 {
		return Source{}, errors.New("standby_cluster.hosts is not set")
	}
	return Source{}, fmt.Errorf("could not find the primary of the source cluster:\n%w", errors.Join(failures...))
}

func identifyPrimary(ctx context.Context, cfg *config.Config, up pg.Upstream) (Source, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*cfg.Timing.Request)
	defer cancel()
	login := cfg.Postgres.Replication
	conn, err := client.Dial(ctx, client.Address{
		Host:     up.Host,
		Port:     up.Port,
		User:     login.User,
		Password: login.Password.Reveal(),
		TLS:      client.TLS{Mode: login.SSLMode, RootCert: login.SSLRootCert, Cert: login.SSLCert, Key: login.SSLKey},
	}, map[string]string{"replication": "true", "application_name": "pghad", "default_transaction_read_only": "off"})
	if err != nil {
		return Source{}, err
	}
	session := &client.Session{Conn: conn}
	defer session.Close()
	var values []string
	for _, command := range []string{"SHOW transaction_read_only", "SHOW server_version_num", "IDENTIFY_SYSTEM"} {
		row, err := session.Row(ctx, command)
		if err != nil {
			return Source{}, err
		}
		values = append(values, row[0])
	}
	if values[0] != "off" {
		return Source{}, errors.New("the server is a standby")
	}
	version, err := strconv.Atoi(values[1])
	return Source{Address: up.Address(), SystemID: values[2], Major: version / 10000}, err
}

// siteTimeout limits a query of the other site's agents.
const siteTimeout = 4 * time.Second

// AskOtherSite returns the most credible report from the agents of the named cluster.
func AskOtherSite(ctx context.Context, agents *api.Client, cluster string, urls []string) (watch.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	reports := make([]watch.Report, len(urls))
	failures := make([]error, len(urls))
	var requests sync.WaitGroup
	for i, url := range urls {
		requests.Go(func() {
			failures[i] = agents.Ask(ctx, ha.Peer{Name: cluster, APIURL: url}, http.MethodGet, watch.Path, nil, &reports[i])
			if failures[i] == nil && reports[i].Cluster != cluster {
				failures[i] = fmt.Errorf("the agent at %s belongs to cluster %q", url, reports[i].Cluster)
			}
		})
	}
	requests.Wait()
	reports = slices.DeleteFunc(reports, func(r watch.Report) bool { return r.Cluster != cluster })
	if len(reports) == 0 {
		cause := cmp.Or(cmp.Or(failures...), errors.New("its addresses are unknown"))
		return watch.Report{}, fmt.Errorf("no agent of site %s responds: %w", cluster, cause)
	}
	return slices.MaxFunc(reports, func(a, b watch.Report) int { return cmp.Compare(credibility(a), credibility(b)) }), nil
}

// credibility ranks the reports of a site's agents, some of which may have outdated records.
func credibility(r watch.Report) int {
	switch {
	case r.IsOpenPrimary():
		return 3
	case r.Site == nil:
		return 0
	case r.Site.Standby: // The others may not have read the demotion yet.
		return 2
	}
	return 1
}
