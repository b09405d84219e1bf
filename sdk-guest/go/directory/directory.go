// Package directory tells which accounts are operators, and their URLs. Without it, the host asks the AVS's registry
// contract.
package directory

import (
	"eigenshift/avs"
	"eigenshift/internal/convert"
	"eigenshift/internal/fault"
	"eigenshift/internal/guard"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_operator_directory"
)

// Directory is asked when a node wants to join the cluster. Chain reads return the state at block. After an error, the
// node is refused and may try again.
type Directory interface {
	// IsRegistered reports whether operator is registered for the AVS.
	IsRegistered(service avs.Service, block avs.BlockID, operator avs.Address) (bool, error)

	// OperatorURL returns the URL that operator published, or "" if the AVS has no list of URLs.
	OperatorURL(service avs.Service, block avs.BlockID, operator avs.Address) (string, error)
}

// Register makes the host call directory. Call it in an init function.
func Register(directory Directory) { registered = directory }

var registered Directory

func current() Directory {
	if registered == nil {
		guard.Abort(fault.Unregistered("directory").Error())
	}
	return registered
}

// The generated bindings call the functions whose names start with export.

func exportIsRegisteredOperator(service wire.Service, block wire.BlockId, operator []byte) wit.Result[bool, wire.DirectoryError] {
	found, err := guard.Run(func() (bool, error) {
		return current().IsRegistered(convert.Service(service), convert.Block(block), avs.Address(operator))
	})
	return wit.From(found, err, toError)
}

func exportFetchOperatorUrl(
	service wire.Service, block wire.BlockId, operator []byte,
) wit.Result[wit.Option[string], wire.DirectoryError] {
	url, err := guard.Run(func() (string, error) {
		return current().OperatorURL(convert.Service(service), convert.Block(block), avs.Address(operator))
	})
	if url == "" {
		return wit.From(wit.None[string](), err, toError)
	}
	return wit.From(wit.Some(fault.String(url)), err, toError)
}

func toError(err error) wire.DirectoryError {
	if _, transient := fault.Retry(err); transient {
		return wire.MakeDirectoryErrorUnavailable(fault.Text(err))
	}
	return wire.MakeDirectoryErrorOther(fault.Text(err))
}
