package setup

import (
	"context"
	"fmt"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
)

// Source supplies the data of a new cluster in place of initdb.
type Source interface {
	// Stringer identifies the source, so that a repeated init can be recognized.
	fmt.Stringer
	// Settings returns those of the operator's settings that the nodes get.
	Settings(given []config.Setting) []config.Setting
	// Load puts the data on the first node, so that its agent creates the cluster. The node's files exist
	// and have passed the checks, but admit no clients yet. The bundles are written afterward.
	Load(ctx context.Context, node FirstNode) error
}

// FirstNode lets a Source complete the configuration of a new cluster.
type FirstNode struct {
	Settings   []config.Setting // from the operator
	Alone      bool             // no other node runs PostgreSQL
	KeepsTrust bool             // the operator's CA has signed the cluster's

	place  Place
	bundle Bundle
}

func (n FirstNode) text(settings []config.Setting) (string, error) {
	if n.bundle.Files[databasePassword] != "" { // The password is of no use without its role.
		settings = config.Override([]config.Setting{{Key: "initdb.database", Value: n.bundle.Cluster.database()}}, settings)
	}
	n.bundle.Settings = settings
	specs, err := n.place.files(n.bundle, false)
	if err != nil {
		return "", err
	}
	return specs[len(specs)-1].content, nil
}

// Preview returns the configuration that Configure would write.
func (n FirstNode) Preview(settings []config.Setting) (*config.Config, error) {
	text, err := n.text(settings)
	if err != nil {
		return nil, err
	}
	return config.Load(config.Options{File: n.place.File, Text: []byte(text)})
}

// Configure replaces the settings in the node's file, from which the other nodes get theirs.
func (n FirstNode) Configure(settings []config.Setting) error {
	text, err := n.text(settings)
	if err != nil {
		return err
	}
	return n.place.editConfig(func(string) string { return text })
}

// firstNode returns the argument of Source.Load.
func (o Options) firstNode(own Bundle) FirstNode {
	isOtherServer := func(n Node) bool { return n.Name != own.Node && !own.Cluster.IsWitness(n.Name) }
	return FirstNode{
		Settings:   o.Source.Settings(o.givenSettings()),
		Alone:      !slices.ContainsFunc(own.Cluster.Nodes, isOtherServer),
		KeepsTrust: o.Credentials.CACert != "",
		place:      o.Place,
		bundle:     own,
	}
}
