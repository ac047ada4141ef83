package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/shellword"
	"github.com/pghad/pghad/internal/stored"
)

// Sites runs the procedures of pghad site.
type Sites struct {
	*Installer
	// Configure changes the cluster-wide configuration as pghad edit-config does, and waits for the nodes.
	Configure func(ctx context.Context, set, unset []string) error
}

// SiteResult is the output of the site commands with -o json. The JSON format is stable.
type SiteResult struct {
	task.Change
	File string `json:"file,omitempty"` // the site file that was written

	text string
}

// Text describes the next step.
func (r *SiteResult) Text() string { return r.text }

// open reads the node's files and the records. Unlike a rotation, the procedures need the store.
func (s Sites) open(ctx context.Context) (*Issuer, stored.Cluster, error) {
	issuer, err := OpenIssuer(s.Place)
	if err != nil {
		return nil, stored.Cluster{}, WithExitCode(err)
	}
	if issuer.cfg.Witness.Enabled {
		return nil, stored.Cluster{}, task.Refused(errors.New("a witness lacks the cluster's settings; run this command on a database server"))
	}
	records, err := s.Records(ctx)
	return issuer, records, err
}

// Add prepares the cluster for a second site, and writes the file from which pghad init creates it.
func (s Sites) Add(ctx context.Context, name string, hosts []string) (*SiteResult, error) {
	if err := errors.Join(record.ValidName("cluster", name), checkHosts(hosts)); err != nil {
		return nil, task.Usage(err)
	}
	issuer, records, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	other, _ := clusterstate.OtherSite(records)
	trusted, _ := splitByCluster(issuer.shared.Files[caFile], name)
	own := clusterstate.ServerHosts(records)
	switch {
	case name == issuer.Cluster.Name:
		return nil, task.Usage(errors.New("the new site needs a cluster name of its own"))
	case slices.ContainsFunc(hosts, func(host string) bool { return slices.Contains(own, host) }):
		return nil, task.Usage(errors.New("--hosts must list the database servers of the new site, but includes one of this site"))
	case other == name && trusted != "":
		return &SiteResult{text: "the cluster already has site " + name + "; nothing was changed; for a new site file, first run pghad site remove\n"}, nil
	case other != "" && other != name:
		return nil, task.Refused(fmt.Errorf("the cluster already has site %s; if that is gone, run pghad site remove", other))
	case records.Follows():
		return nil, task.Refused(errors.New("this is a standby cluster; run the command in its source cluster"))
	case issuer.replacingCA():
		return nil, task.Refused(errors.New("the CA is being replaced; first run pghad rotate ca --finish"))
	}
	site, err := issuer.newSite(records, name, time.Now())
	if err != nil {
		return nil, WithExitCode(err)
	}
	path := filepath.Join(s.BundleDir, name+".site")
	err = s.distribute(ctx, "site add", func(issuer *Issuer) ([]Bundle, string, error) {
		// The file has the only copy of the CA key, so it must exist before any node trusts that CA.
		if err := s.write(path, site); err != nil {
			return nil, "", WithExitCode(err)
		}
		if err := s.pair(ctx, name, hosts); err != nil {
			return nil, "", errors.Join(err, osuser.AsRoot(func() error { return os.Remove(path) }))
		}
		return issuer.updates(issuer.trusting(name, site.New.CACert), time.Now()), "", nil
	})
	if err != nil {
		return nil, err
	}
	text := fmt.Sprintf("%s contains passwords and a CA key. Move it to a database server of the new site, run this there, and then delete it:\n"+
		"  sudo pghad init --from-site %s --ssh --nodes NAME=%s,...\n", path, shellword.Quote(filepath.Base(path)), hosts[0])
	return &SiteResult{Changed: true, File: path, text: text}, nil
}

// Export writes the file with which Import updates the other site.
func (s Sites) Export(ctx context.Context) (*SiteResult, error) {
	issuer, records, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	site := issuer.describeSite(records, time.Now())
	path := filepath.Join(s.BundleDir, site.Cluster+".site")
	if err := s.write(path, site); err != nil {
		return nil, WithExitCode(err)
	}
	text := fmt.Sprintf("%s contains secrets. Move it to a database server of the other site, run this there, and then delete it:\n"+
		"  sudo pghad site import %s --ssh\n", path, shellword.Quote(filepath.Base(path)))
	return &SiteResult{File: path, text: text}, nil
}

// Import gives the nodes the other site's CAs and hosts, and the archive settings if they have none. In
// a standby cluster, they also get its passwords.
func (s Sites) Import(ctx context.Context, site *Site) (*SiteResult, error) {
	issuer, records, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	other, hosts := clusterstate.OtherSite(records)
	isPaired := other == site.Cluster && slices.Equal(hosts, site.Hosts)
	switch {
	case site.New != nil:
		return nil, task.Usage(errors.New("the file is from pghad site add; use it with pghad init --from-site"))
	case site.Cluster == issuer.Cluster.Name:
		return nil, task.Refused(errors.New("the file is from a cluster with this cluster's name; import it at the other site"))
	case other != "" && other != site.Cluster:
		return nil, task.Refused(fmt.Errorf("the file is from cluster %s, but the other site is %s", site.Cluster, other))
	case other == "" && site.SystemID != records.Initialize.Value: // Its nodes would become superusers here.
		return nil, task.Refused(fmt.Errorf("cluster %s has other data than this one; to create a second site, run pghad site add", site.Cluster))
	case site.isOutdated(issuer.shared.Files[caFile]): // The CA may have been replaced because its key was stolen.
		return nil, task.Refused(fmt.Errorf("the file has a CA that site %s has since replaced; run pghad site export there again", site.Cluster))
	case isPaired && issuer.hasImported(site, records.Follows()):
		return &SiteResult{text: "this node already has the contents of the file; nothing was changed\n"}, nil
	}
	err = s.distribute(ctx, "site import", func(issuer *Issuer) ([]Bundle, string, error) {
		if !isPaired {
			if err := s.pair(ctx, site.Cluster, site.Hosts); err != nil {
				return nil, "", err
			}
		}
		return issuer.imports(ctx, site, records.Follows()), "", nil
	})
	if err != nil {
		return nil, err
	}
	return &SiteResult{Changed: true}, nil
}

// Remove makes the cluster forget the other site, and stop trusting its nodes.
func (s Sites) Remove(ctx context.Context) (*SiteResult, error) {
	issuer, records, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	other, _ := clusterstate.OtherSite(records)
	if other == "" {
		return &SiteResult{text: "the cluster has no other site; nothing was changed\n"}, nil
	}
	if records.Follows() {
		return nil, task.Refused(errors.New("this is the standby site; run the command at the primary site, or first run pghad promote-cluster here"))
	}
	if err := s.Confirm(ctx, "Remove site "+other+"?", "It can then no longer replicate from this cluster."); err != nil {
		return nil, err
	}
	err = s.distribute(ctx, "site remove", func(issuer *Issuer) ([]Bundle, string, error) {
		return issuer.updates(issuer.trusting(other, ""), time.Now()), "Unless you erase the hosts of site " + other + ", run sudo pghad rotate passwords.", nil
	})
	if err != nil {
		return nil, err
	}
	// This comes last, so that the command can be repeated after a failure.
	if issuer.cfg.StandbyCluster.Name == "" {
		err = s.Configure(ctx, nil, []string{"standby_cluster.name", "standby_cluster.hosts"})
	} else { // The nodes of a site from pghad init have the name in their files.
		err = s.Configure(ctx, []string{"standby_cluster.name="}, []string{"standby_cluster.hosts"})
	}
	if err != nil {
		return nil, err
	}
	return &SiteResult{Changed: true}, nil
}

func (s Sites) pair(ctx context.Context, name string, hosts []string) error {
	return s.Configure(ctx, []string{"standby_cluster.name=" + name, "standby_cluster.hosts=" + quoteList(hosts)}, nil)
}

func (s Sites) write(path string, site *Site) error {
	data, err := json.MarshalIndent(site, "", "  ")
	if err != nil {
		return fmt.Errorf("could not encode the site file: %w", err)
	}
	return WritePrivate(path, append(data, '\n'), s.Env)
}

// describeSite returns the site file of the local cluster.
func (i *Issuer) describeSite(records stored.Cluster, now time.Time) *Site {
	site := &Site{
		Format:   siteFormat,
		Cluster:  i.Cluster.Name,
		Hosts:    clusterstate.ServerHosts(records),
		SystemID: records.Initialize.Value,
		Created:  now,
		Files:    maps.Clone(i.shared.Files),
		Settings: slices.DeleteFunc(slices.Clone(i.shared.Settings), func(s config.Setting) bool { return !essential(s) }),
	}
	for _, absent := range clusterstate.Absent(records) { // It may be the primary again later.
		if node, err := i.Cluster.known(absent.Node); err == nil && !clusterstate.IsWitness(records, node.Name) {
			site.Hosts = append(site.Hosts, node.Address)
		}
	}
	site.Authorities, _ = splitByCluster(i.shared.Files[caFile], site.Cluster)
	maps.DeleteFunc(site.Files, func(name, _ string) bool {
		// The roles are replicated, so their passwords are those of the primary site.
		return !slices.Contains(siteFiles, name) || records.Follows() && slices.Contains(serverSecrets, name)
	})
	return site
}

// newSite returns the site file from which pghad init creates a cluster with the given name.
func (i *Issuer) newSite(records stored.Cluster, name string, now time.Time) (*Site, error) {
	cfg, err := i.cfg.WithStored(records.Config.Value)
	if err != nil {
		return nil, err
	}
	signer, err := i.signer()
	if err != nil {
		return nil, err
	}
	site := i.describeSite(records, now)
	site.New = &NewSite{Cluster: name, Locales: i.shared.Needs.Locales, Sized: i.shared.Sized, Inherited: i.Cluster.Inherited}
	authority, err := newAuthority(name, now)
	if err != nil {
		return nil, err
	}
	if site.New.CACert, site.New.CAKey, err = encode(authority.Pair); err != nil {
		return nil, err
	}
	cert, key, err := encode(signer.Pair)
	if err != nil {
		return nil, err
	}
	if site.New.Endorsement, err = authority.endorse(cert, key, now); err != nil {
		return nil, err
	}
	// Other commands, such as callbacks, would act on this site's addresses and services.
	saved := cfg.Saved()
	omitted := saved.Omitted
	for _, s := range saved.Settings {
		switch {
		case s.Key == "postgres.slots": // Nothing would consume them there, so they would retain WAL forever.
			omitted = append(omitted, s.Name())
		case !s.In(site.Settings):
			site.Settings = append(site.Settings, s.Setting)
		}
	}
	site.New.Omitted = slices.DeleteFunc(omitted, func(name string) bool {
		return config.Setting{Key: name}.In(site.Settings) || name == "zone" || strings.HasPrefix(name, "standby_cluster.")
	})
	return site, nil
}

// trusting returns a ca.crt in which the given CAs replace those of another cluster.
func (i *Issuer) trusting(cluster, authorities string) map[string]string {
	_, rest := splitByCluster(i.shared.Files[caFile], cluster)
	return map[string]string{caFile: rest + authorities}
}

// imports returns the bundles that apply a site file to the nodes.
func (i *Issuer) imports(ctx context.Context, site *Site, isStandby bool) []Bundle {
	files, settings := i.takenFrom(site, isStandby)
	// With the time of the export, an outdated file cannot undo a later change of the passwords.
	bundles, _ := i.passwordUpdates(ctx, files, site.Created)
	for at, b := range bundles {
		b.Modified[caFile] = time.Now()
		if !i.Cluster.IsWitness(b.Node) {
			bundles[at].Settings = settings
		}
	}
	return bundles
}

// takenFrom returns the files and the missing settings that the nodes get from a site file.
func (i *Issuer) takenFrom(site *Site, isStandby bool) (files map[string]string, settings []config.Setting) {
	files = i.trusting(site.Cluster, site.Authorities)
	for _, name := range serverSecrets {
		if isStandby && site.Files[name] != "" {
			files[name] = site.Files[name]
		}
	}
	return files, slices.DeleteFunc(slices.Clone(site.Settings), func(s config.Setting) bool { return !essential(s) || s.In(i.shared.Settings) })
}

// hasImported reports whether a site file would change nothing on the local node.
func (i *Issuer) hasImported(site *Site, isStandby bool) bool {
	files, settings := i.takenFrom(site, isStandby)
	maps.DeleteFunc(files, func(name, content string) bool {
		return strings.TrimSpace(content) == strings.TrimSpace(i.shared.Files[name])
	})
	return len(files)+len(settings) == 0
}

// checkSource verifies that the first node of a new site can clone the other, and reports what the site
// does not inherit.
func (in *Installer) checkSource(ctx context.Context, site *Site) error {
	if err := in.Place.CheckNeeds(ctx, Needs{Locales: site.New.Locales}); err != nil {
		return task.Refused(fmt.Errorf("%w\nnothing was changed", err))
	}
	cfg, err := config.Load(config.Options{File: in.Place.File})
	if err != nil {
		return err
	}
	source, err := localnode.FindSource(ctx, cfg)
	if err != nil {
		return task.Failed(fmt.Errorf("%w\nnothing was changed; this host must reach site %s, whose nodes must have installed the bundles from pghad site add", err, site.Cluster))
	}
	in.Sayf("the new site will replicate from %s, the primary of site %s (PostgreSQL %d)", source.Address, site.Cluster, source.Major)
	if len(site.New.Omitted) > 0 {
		in.Sayf("note: these settings of site %s were not copied: %s", site.Cluster, strings.Join(site.New.Omitted, ", "))
	}
	if slices.ContainsFunc(cfg.Postgres.HBA, func(rule string) bool { return slices.Contains(strings.Fields(rule), sameNetwork) }) {
		in.Sayf("note: samenet in postgres.hba now means this site's networks; applications in other networks need a rule before a switch")
	}
	return nil
}
