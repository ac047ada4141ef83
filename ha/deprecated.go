package ha

import (
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
)

// TwinSuffix is the suffix of a lock's companion key.
//
// Deprecated: use lock.TwinSuffix.
const TwinSuffix = lock.TwinSuffix

// These names have moved to package admin.
type (
	// Deprecated: use admin.Operator.
	Operator = admin.Operator
	// Deprecated: use admin.OperatorConfig.
	OperatorConfig = admin.OperatorConfig
	// Deprecated: use admin.SwitchoverRequest.
	SwitchoverRequest = admin.SwitchoverRequest
	// Deprecated: use admin.SwitchoverPreview.
	SwitchoverPreview = admin.SwitchoverPreview
	// Deprecated: use admin.SwitchoverProgress.
	SwitchoverProgress = admin.SwitchoverProgress
	// Deprecated: use admin.SwitchoverResult.
	SwitchoverResult = admin.SwitchoverResult
	// Deprecated: use admin.FailoverRequest.
	FailoverRequest = admin.FailoverRequest
	// Deprecated: use admin.FailoverPreview.
	FailoverPreview = admin.FailoverPreview
	// Deprecated: use admin.FailoverProgress.
	FailoverProgress = admin.FailoverProgress
	// Deprecated: use admin.MaintenanceState.
	MaintenanceState = admin.MaintenanceState
	// Deprecated: use admin.MaintenanceNode.
	MaintenanceNode = admin.MaintenanceNode
	// Deprecated: use admin.ConfigView.
	ConfigView = admin.ConfigView
	// Deprecated: use admin.ConfigNode.
	ConfigNode = admin.ConfigNode
	// Deprecated: use admin.RebuildRequest.
	RebuildRequest = admin.RebuildRequest
	// Deprecated: use admin.RebuildProposal.
	RebuildProposal = admin.RebuildProposal
)

// These errors have moved to package admin.
var (
	// Deprecated: use admin.ErrRefused.
	ErrRefused = admin.ErrRefused
	// Deprecated: use admin.ErrOvertaken.
	ErrOvertaken = admin.ErrOvertaken
)

// NewOperator calls [admin.NewOperator].
//
// Deprecated: use admin.NewOperator.
func NewOperator(cfg OperatorConfig) (*Operator, error) { return admin.NewOperator(cfg) }

// CheckSwitchover calls [admin.CheckSwitchover].
//
// Deprecated: use admin.CheckSwitchover.
func CheckSwitchover(records record.Cluster, to string) error {
	return admin.CheckSwitchover(records, to)
}

// MaintenanceOf calls [admin.MaintenanceOf].
//
// Deprecated: use admin.MaintenanceOf.
func MaintenanceOf(c record.Cluster) MaintenanceState { return admin.MaintenanceOf(c) }

// ConfigOf calls [admin.ConfigOf].
//
// Deprecated: use admin.ConfigOf.
func ConfigOf(now record.Cluster) ConfigView { return admin.ConfigOf(now) }

// ConfigProblem calls [admin.ConfigProblem].
//
// Deprecated: use admin.ConfigProblem.
func ConfigProblem(version uint64, why string) string { return admin.ConfigProblem(version, why) }
