package setup

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/osuser"
)

// Joined is the outcome of Join.
type Joined struct {
	New  bool   // all files of a new node were written
	Undo func() // removes the files of a new node

	// The following fields describe the update of an existing node.
	Installed []string // files that were written
	Removed   []string // passwords that a witness no longer needs
	Kept      []string // files that were not written because the node's copy is newer
	Added     []string // settings that were added to the configuration file
	Zone      string   // the node's new zone, if it was changed
	Different []string // settings of the bundle that the node lacks or sets differently
}

// changed reports whether a file was written or removed.
func (j Joined) changed() bool {
	return j.New || j.Zone != "" || len(j.Installed)+len(j.Added)+len(j.Removed) > 0
}

// Join writes a node's files from its bundle. If the node is already set up, Join updates its
// certificates and passwords, and adds missing backup settings.
func Join(b Bundle, place Place) (Joined, error) {
	node, err := b.Cluster.Find(b.Node)
	if err != nil {
		return Joined{}, err
	}
	if err := node.checkLocal(); err != nil {
		return Joined{}, err
	}
	if _, err := os.Stat(place.File); err == nil {
		return b.update(place)
	}
	if b.Format == formatUpdate {
		return Joined{}, fmt.Errorf("%s does not exist, and the bundle only updates an existing node; create a complete bundle with pghad bundle %s", place.File, b.Node)
	}
	if b.Initial {
		if err := place.checkUnused(b.Cluster.Name, b.Modified[certFile]); err != nil {
			return Joined{}, err
		}
	}
	specs, err := place.files(b, false)
	if err != nil {
		return Joined{}, err
	}
	undo, err := place.create(specs)
	return Joined{New: true, Undo: undo}, err
}

func (n Node) checkLocal() error {
	if !isLocal(n.Address) {
		return fmt.Errorf("the bundle is for node %s at %s, but this host does not have that address", n.Name, n.Address)
	}
	return nil
}

// update applies the bundle to an existing node.
func (b Bundle) update(place Place) (done Joined, err error) {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return done, err
	}
	if err := b.checkSameNode(place, cfg); err != nil {
		return done, err
	}
	for _, name := range slices.Sorted(maps.Keys(b.Files)) { // The CA sorts before the certificate.
		if name == keyFile {
			continue // It is written together with the certificate.
		}
		content, modified, err := place.read(name)
		switch {
		case err != nil:
			return done, err
		case strings.TrimSpace(content) == strings.TrimSpace(b.Files[name]):
			continue
		case content != "" && !b.Modified[name].After(modified) && !b.renewsWithoutTimes(name, content):
			done.Kept = append(done.Kept, name)
			continue
		case name == certFile: // The certificate comes last, so that an interrupted update is repeated.
			if err := place.replace(place.nodeFile(b, keyFile)); err != nil {
				return done, err
			}
		}
		if err := place.replace(place.nodeFile(b, name)); err != nil {
			return done, err
		}
		done.Installed = append(done.Installed, name)
	}
	if err := place.updateRoots(); err != nil {
		return done, err
	}
	if err := b.updateZone(place, cfg, &done); err != nil {
		return done, err
	}
	if err := b.updateSettings(place, cfg, &done); err != nil {
		return done, err
	}
	err = place.removeServerSecrets(&done)
	return done, err
}

// updateRoots rebuilds serverRootsFile, if the node has one.
func (p Place) updateRoots() error {
	own, _, errOwn := p.read(caFile)
	other, _, err := p.read(serverCAFile)
	if err := errors.Join(errOwn, err); err != nil || other == "" {
		return err
	}
	return p.replace(p.rootsFile(own, other))
}

// updateZone applies the zone from pghad bundle --zone, unless the node has a newer bundle.
func (b Bundle) updateZone(place Place, cfg *config.Config, done *Joined) error {
	zone := b.Cluster.Zones[b.Node]
	switch {
	case zone == cfg.Zone || b.Format == formatUpdate:
		return nil
	case !b.SetsZone || slices.Contains(done.Kept, certFile):
		done.Different = append(done.Different, "zone")
		return nil
	}
	done.Zone = zone
	return place.editConfig(func(text string) string {
		return strings.Join(setKey(strings.Split(strings.TrimRight(text, "\n"), "\n"), "", quote(zone), "zone"), "\n") + "\n"
	})
}

// renewsWithoutTimes reports whether a bundle from a version of pghad that recorded no modification
// times has a newer certificate than the current one.
func (b Bundle) renewsWithoutTimes(name, current string) bool {
	if name != certFile || b.Modified != nil {
		return false
	}
	before, errBefore := readCertificate(current)
	after, errAfter := readCertificate(b.Files[name])
	return errBefore == nil && errAfter == nil && after.NotBefore.After(before.NotBefore)
}

// checkSameNode verifies that the bundle is for the node that is configured on this host. Names are
// not enough, because another run of pghad init may have used the same ones.
func (b Bundle) checkSameNode(place Place, cfg *config.Config) error {
	hint := "nothing was changed; " + place.startOver()
	if cfg.Cluster != b.Cluster.Name || cfg.Node != b.Node {
		return fmt.Errorf("%s %w for node %s of cluster %s, but the bundle is for node %s of cluster %s; %s",
			place.File, errExists, cfg.Node, cfg.Cluster, b.Node, b.Cluster.Name, hint)
	}
	if b.Format != formatUpdate && cfg.Witness.Enabled != b.Cluster.IsWitness(b.Node) {
		kind := map[bool]string{false: "a database server", true: "a witness"}
		return fmt.Errorf("%s %w for %s, but the bundle is for %s; %s", place.File, errExists, kind[cfg.Witness.Enabled], kind[!cfg.Witness.Enabled], hint)
	}
	trusted, err := readFile(place.path(caFile))
	if err != nil {
		return fmt.Errorf("%s was not created by pghad join, so you must replace the certificates that it refers to manually: %w", place.File, err)
	}
	known := readCertificates(b.Files[caFile] + "\n" + b.Authorities)
	for _, ca := range readCertificates(trusted) {
		if certs.FromInit(ca) && slices.ContainsFunc(known, ca.Equal) {
			return nil
		}
	}
	return fmt.Errorf("%s %w with a different CA: the bundle comes from another cluster named %s, or from before the CA was replaced; %s", place.File, errExists, cfg.Cluster, hint)
}

// essential reports whether a node that lacks the setting should always receive it. Other settings
// may be absent on purpose.
func essential(s config.Setting) bool {
	return strings.HasPrefix(s.Key, "postgres.archive.") || strings.HasPrefix(s.Key, "backup.") || strings.HasPrefix(s.Key, "initdb.")
}

// updateSettings adds the essential settings that the node lacks, and reports other differences.
func (b Bundle) updateSettings(place Place, cfg *config.Config, done *Joined) error {
	own := cfg.SharedSettings()
	var missing []config.Setting
	var names []string
	for _, s := range place.settings(b) {
		at := slices.IndexFunc(own, func(o config.Setting) bool { return o.Name() == s.Name() })
		switch {
		case s.Key == "initdb.password_file" && cfg.Initdb.PasswordFile != "":
		case at < 0 && essential(s):
			missing = append(missing, s)
			names = append(names, s.Name())
		case at < 0 || own[at].Value != s.Value || !slices.Equal(own[at].List, s.List):
			done.Different = append(done.Different, s.Name())
		}
	}
	if len(missing) == 0 {
		return nil
	}
	err := place.editConfig(func(text string) string { return config.AddSettings(text, missing) })
	if _, invalid := errors.AsType[*config.Error](err); invalid { // The user must add them.
		done.Different = append(done.Different, names...)
		return nil
	}
	if err == nil {
		done.Added = names
	}
	return err
}

// editConfig changes the text of the configuration file, provided that the result is valid.
func (p Place) editConfig(edit func(string) string) error {
	path, err := filepath.EvalSymlinks(p.File)
	if err != nil {
		return err
	}
	text, errText := os.ReadFile(path)
	info, err := os.Stat(path)
	if err := errors.Join(errText, err); err != nil {
		return err
	}
	file := fileSpec{path: path + ".new", content: edit(string(text)), mode: info.Mode().Perm()}
	if status, ok := info.Sys().(*syscall.Stat_t); ok && file.mode&0o004 == 0 {
		p.Owner.uid = int(status.Uid)
		p.Owner.gid = int(status.Gid)
	} else {
		file.root = true
		file.mode = configMode
	}
	draft := file.path
	defer osuser.AsRoot(func() error { return os.Remove(draft) }) //nolint:errcheck // a leftover file is harmless
	if err := p.replace(file); err != nil {
		return err
	}
	if _, err := config.Load(config.Options{File: file.path}); err != nil {
		return err
	}
	file.path = path
	return p.replace(file)
}
