package etcd

import (
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pghad/pghad/dcs"
)

// errorClass describes the meaning of a server error.
type errorClass struct {
	// sentinel is the dcs error to report for a write.
	sentinel error
	// hint suggests a fix to the operator. It may be empty.
	hint string
}

// errorClasses classifies every error that an etcd server can return. Any other error, including
// those from proxies and from gRPC itself, leaves the outcome of a write unknown.
//
// The classification holds for etcd 3.4 and later. "Rejected" means that the request was refused
// before it was proposed, or was found to be invalid when it was applied.
var errorClasses = table([]classRule{
	// Rejected: the request refers to a lease that does not exist.
	{errorClass{dcs.ErrSessionLost, ""}, []error{rpctypes.ErrGRPCLeaseNotFound}},

	// Rejected: the request is invalid on any server.
	{errorClass{dcs.ErrInvalid, ""}, []error{
		rpctypes.ErrGRPCEmptyKey,
		rpctypes.ErrGRPCDuplicateKey,
		rpctypes.ErrGRPCTooManyOps,
		rpctypes.ErrGRPCRequestTooLarge,
		rpctypes.ErrGRPCLeaseTTLTooLarge,
		rpctypes.ErrGRPCValueProvided,
		rpctypes.ErrGRPCLeaseProvided,
		rpctypes.ErrGRPCInvalidSortOption,
		rpctypes.ErrGRPCInvalidClientAPIVersion,
	}},

	// Rejected: this member cannot serve the request right now.
	{errorClass{dcs.ErrUnavailable, ""}, []error{
		rpctypes.ErrGRPCNoLeader, // can also interrupt a stream, but a renewal is not a write
		rpctypes.ErrGRPCRequestTooManyRequests,
		errProposalDropped, // no leader, a leadership transfer, or overload
	}},
	{errorClass{dcs.ErrUnavailable, "the etcd cluster is too old or is still starting"}, []error{rpctypes.ErrGRPCNotCapable}},
	{errorClass{dcs.ErrUnavailable, "remove the learner from the endpoints"}, []error{rpctypes.ErrGRPCNotSupportedForLearner}},

	// Rejected: authentication or authorization failed.
	{errorClass{dcs.ErrDenied, "check the user name and password"}, []error{rpctypes.ErrGRPCAuthFailed}},
	{errorClass{dcs.ErrDenied, "etcd authentication is enabled, so configure a user name and password"}, []error{rpctypes.ErrGRPCUserEmpty}},
	{errorClass{dcs.ErrDenied, "the user was deleted; recreate it"}, []error{rpctypes.ErrGRPCUserNotFound}},
	{errorClass{dcs.ErrDenied, "grant the user read and write access to the cluster's key prefix"}, []error{rpctypes.ErrGRPCPermissionDenied}},
	// A call that fails with one of these errors is retried once after a new login; see
	// login.refused.
	{errorClass{dcs.ErrUnavailable, ""}, []error{rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision}},
	{errorClass{dcs.ErrUnavailable, ""}, []error{rpctypes.ErrGRPCAuthNotEnabled}}, // returned only by Authenticate, which handles it

	// Unknown outcome: etcd also returns this error for the write that filled the database,
	// although that write was applied.
	{errorClass{dcs.ErrAmbiguous, "the etcd database is full; compact and defragment it, then disarm the alarm"}, []error{rpctypes.ErrGRPCNoSpace}},
	// Unknown outcome: the write may have been proposed and may still be committed.
	{errorClass{dcs.ErrAmbiguous, ""}, []error{
		rpctypes.ErrGRPCStopped,
		rpctypes.ErrGRPCLeaderChanged,
		rpctypes.ErrGRPCNotLeader,
		rpctypes.ErrGRPCTimeout,
		rpctypes.ErrGRPCTimeoutDueToLeaderFail,
		rpctypes.ErrGRPCTimeoutDueToConnectionLost,
		rpctypes.ErrGRPCTimeoutWaitAppliedIndex,
		rpctypes.ErrGRPCCanceled,
		rpctypes.ErrGRPCDeadlineExceeded,
		rpctypes.ErrGRPCUnhealthy,
	}},
	{errorClass{dcs.ErrAmbiguous, "a member has detected that its data differs from the other members; replace it"}, []error{rpctypes.ErrGRPCCorrupt}},
	// Unknown outcome: an earlier attempt was granted this lease ID. This package never chooses
	// lease IDs.
	{errorClass{dcs.ErrAmbiguous, ""}, []error{rpctypes.ErrGRPCLeaseExist}},

	// Errors of calls that this package does not make. If one occurs anyway, the outcome is
	// unknown.
	{errorClass{dcs.ErrAmbiguous, ""}, []error{
		rpctypes.ErrGRPCKeyNotFound,
		rpctypes.ErrGRPCCompacted, rpctypes.ErrGRPCFutureRev, rpctypes.ErrGRPCWatchCanceled,
		rpctypes.ErrGRPCMemberExist, rpctypes.ErrGRPCPeerURLExist, rpctypes.ErrGRPCMemberNotEnoughStarted,
		rpctypes.ErrGRPCMemberBadURLs, rpctypes.ErrGRPCMemberNotFound, rpctypes.ErrGRPCMemberNotLearner,
		rpctypes.ErrGRPCLearnerNotReady, rpctypes.ErrGRPCTooManyLearners, rpctypes.ErrGRPCClusterIDMismatch,
		rpctypes.ErrGRPCRootUserNotExist, rpctypes.ErrGRPCRootRoleNotExist, rpctypes.ErrGRPCUserAlreadyExist,
		rpctypes.ErrGRPCRoleAlreadyExist, rpctypes.ErrGRPCRoleNotFound, rpctypes.ErrGRPCRoleEmpty,
		rpctypes.ErrGRPCPermissionNotGiven, rpctypes.ErrGRPCRoleNotGranted, rpctypes.ErrGRPCPermissionNotGranted,
		rpctypes.ErrGRPCInvalidAuthMgmt, rpctypes.ErrGRPCBadLeaderTransferee,
		rpctypes.ErrGRPCWrongDowngradeVersionFormat, rpctypes.ErrGRPCInvalidDowngradeTargetVersion,
		rpctypes.ErrGRPCClusterVersionUnavailable, rpctypes.ErrGRPCDowngradeInProcess, rpctypes.ErrGRPCNoInflightDowngrade,
	}},
})

// errProposalDropped is the Raft library's error for a request that was not even appended to the
// member's log.
var errProposalDropped = status.Error(codes.Unknown, "raft proposal dropped")

// classRule assigns one class to several errors.
type classRule struct {
	errorClass errorClass
	answers    []error
}

// table indexes the rules by error message.
func table(rules []classRule) map[string]errorClass {
	errorClasses := map[string]errorClass{}
	for _, r := range rules {
		for _, answer := range r.answers {
			errorClasses[rpctypes.ErrorDesc(answer)] = r.errorClass
		}
	}
	return errorClasses
}

// classify returns the class of err. A request that was never written to a connection was
// definitely not applied, whatever the error.
func classify(err error, sent bool) errorClass {
	if v, ok := errorClasses[rpctypes.ErrorDesc(err)]; ok {
		return v
	}
	if tooLarge(err) {
		return errorClass{sentinel: dcs.ErrInvalid}
	}
	if !sent {
		return errorClass{sentinel: dcs.ErrUnavailable}
	}
	return errorClass{sentinel: dcs.ErrAmbiguous}
}

// tooLarge reports whether err rejects a request as too large. The error can come from etcd, or
// from gRPC on either side, which rejects the message before it is handled.
func tooLarge(err error) bool {
	s, ok := status.FromError(err)
	if !ok {
		return false
	}
	fromEtcd := s.Message() == rpctypes.ErrorDesc(rpctypes.ErrGRPCRequestTooLarge)
	fromGRPC := s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), "larger than max")
	return fromEtcd || fromGRPC
}
