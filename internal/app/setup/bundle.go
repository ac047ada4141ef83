package setup

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
)

// These are the size limits of input files, in bytes.
const (
	maxBundle = 4 << 20
	maxFile   = 512 << 10 // a certificate, key or password file, or the cluster description
)

// maxSettings limits the number of settings in a bundle.
const maxSettings = 2000

// These are the bundle formats.
const (
	formatComplete = 1 // everything that a new node needs
	formatUpdate   = 2 // some files for an existing node
	// formatTopology is formatComplete for a node with a zone, or for a cluster with a witness.
	// Earlier versions must reject it, because they would ignore the zone and set up a witness as a
	// replica.
	formatTopology = 3
	// formatWitness is formatTopology without the passwords of PostgreSQL's roles. Earlier versions
	// must reject it, because their witness cannot work without SQL sessions.
	formatWitness = 4
)

// Bundle is a join bundle. It contains secrets. Fields may be added but never renamed or removed.
type Bundle struct {
	Format  int               `json:"format"`
	Cluster Cluster           `json:"cluster"`
	Node    string            `json:"node"`
	Files   map[string]string `json:"files"` // keyed by the names in nodeFiles
	// Modified holds the modification time of each file. Join preserves it and never replaces a
	// newer file, so that an old bundle cannot undo a rotation.
	Modified map[string]time.Time `json:"modified,omitempty"`
	// Authorities holds the current and former CAs in PEM format. They identify the cluster.
	Authorities string           `json:"authorities,omitempty"`
	Settings    []config.Setting `json:"settings,omitempty"`
	// Initial is true if the bundle was created together with the cluster.
	Initial bool `json:"initial,omitempty"`
	// SetsZone is true if the node's zone in Cluster replaces the one in its configuration file.
	SetsZone bool `json:"sets_zone,omitempty"`
	// FormerAddresses has the old address of each node that pghad readdress moves.
	FormerAddresses map[string]string `json:"former_addresses,omitempty"`
	// Sized is true if a new node gets memory and WAL settings for its host.
	Sized bool `json:"sized,omitempty"`
	// Needs lists the requirements for the host of a new node.
	Needs Needs `json:"needs,omitzero"`

	existing Existing // only on the first node
}

// Encode returns the content of the bundle's file.
func (b Bundle) Encode() ([]byte, error) {
	data, err := json.MarshalIndent(b, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("could not encode the join bundle: %w", err)
	}
	if len(data) >= maxBundle {
		return nil, fmt.Errorf("the join bundle would be larger than %d KiB", maxBundle>>10)
	}
	return append(data, '\n'), nil
}

// readFile reads a file of at most maxFile bytes.
func readFile(path string) (string, error) {
	file, err := osuser.Access(path, os.Open)
	if err != nil {
		return "", err
	}
	defer file.Close() //nolint:errcheck // the file is only read
	data, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if len(data) > maxFile {
		return "", fmt.Errorf("%s is larger than the limit of %d KiB; check that it is the right file", path, maxFile>>10)
	}
	return input.Text(data), err
}

// ReadStoreFile reads and validates the file at path, which becomes the node's file with the given
// name. The name is one of the keys of Options.StoreFiles.
func ReadStoreFile(name, path string) (string, error) {
	if name == "store-password" {
		secret, err := osuser.Access(path, config.ReadSecretFile)
		return secret.Reveal(), err
	}
	content, err := readFile(path)
	switch {
	case err != nil:
	case name == "store.key" && !strings.Contains(content, "PRIVATE KEY-----"):
		err = fmt.Errorf("%s contains no private key in PEM format", path)
	case name != "store.key" && len(readCertificates(content)) == 0:
		err = fmt.Errorf("%s contains no certificate in PEM format", path)
	}
	return content, err
}

// ReadBundle reads and validates a join bundle. Its error messages are meant to be appended to the
// file name.
func ReadBundle(in io.Reader) (Bundle, error) {
	var b Bundle
	data, err := io.ReadAll(io.LimitReader(in, maxBundle+1))
	switch {
	case err != nil:
		return b, fmt.Errorf("could not be read: %w", err)
	case len(data) > maxBundle:
		return b, fmt.Errorf("is not a join bundle: it is larger than the limit of %d KiB", maxBundle>>10)
	case bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff")):
		return b, errors.New("was converted to UTF-16; copy the original file again, for example with scp")
	}
	if err := json.Unmarshal([]byte(input.Text(data)), &b); err != nil || b.Format == 0 {
		return b, errors.New("is not a join bundle, or is incomplete; copy it again, or create one with pghad bundle")
	}
	if b.Format < formatComplete || b.Format > formatWitness {
		return b, fmt.Errorf("has unsupported format %d; install the version of pghad that created it", b.Format)
	}
	if err := b.check(); err != nil {
		return b, fmt.Errorf("is invalid: %w", err)
	}
	return b, nil
}

func (b Bundle) check() error {
	if err := record.ValidName("cluster", b.Cluster.Name); err != nil {
		return err
	}
	for _, node := range b.Cluster.Nodes {
		if err := node.check(); err != nil {
			return err
		}
	}
	for _, name := range append([]string{b.Node}, b.Cluster.Store.Members...) {
		if _, err := b.Cluster.Find(name); err != nil {
			return err
		}
	}
	if zone := b.Cluster.Zones[b.Node]; zone != "" {
		if err := record.ValidName("zone", zone); err != nil {
			return err
		}
	}
	if len(b.Settings) > maxSettings {
		return fmt.Errorf("it has more than %d settings", maxSettings)
	}
	for _, setting := range b.Settings {
		if err := setting.CheckShared(); err != nil {
			return fmt.Errorf("%w; install the version of pghad that created it", err)
		}
	}
	return b.checkFiles()
}

// mustContain reports whether the bundle needs one of the files that a database server always has.
func (b Bundle) mustContain(name string) bool {
	switch b.Format {
	case formatUpdate: // It has only the files that change.
		return false
	case formatWitness:
		return name != replicationPassword
	default:
		return true
	}
}

func (b Bundle) checkFiles() error {
	for name, content := range b.Files {
		if _, known := nodeFiles[name]; !known {
			return fmt.Errorf("unexpected file %.80q", name)
		}
		if strings.TrimSpace(content) == "" || len(content) > maxFile {
			return fmt.Errorf("%s is empty or larger than %d KiB", name, maxFile>>10)
		}
	}
	for _, name := range []string{caFile, certFile, keyFile, replicationPassword, apiPassword} {
		if b.mustContain(name) && b.Files[name] == "" {
			return fmt.Errorf("%s is missing", name)
		}
	}
	if _, err := readCertificate(b.Files[caFile]); err != nil && b.Files[caFile] != "" {
		return fmt.Errorf("%s: %w", caFile, err)
	}
	if b.Files[certFile] == "" && b.Files[keyFile] == "" {
		return nil
	}
	pair, err := tls.X509KeyPair([]byte(b.Files[certFile]), []byte(b.Files[keyFile]))
	if err != nil {
		return fmt.Errorf("invalid certificate or key: %w", err)
	}
	for _, trusted := range readCertificates(b.Files[caFile]) {
		if pair.Leaf.CheckSignatureFrom(trusted) == nil {
			return nil
		}
	}
	return fmt.Errorf("%s is not signed by a CA in %s", certFile, caFile)
}
