package pg

// Wrapper is the base of a Controller that decorates another one. Embed it, and override the methods
// of interest. Unlike an embedded Controller, it keeps the optional interfaces of the inner
// controller available through [As].
//
// To decorate a method of an optional interface, the wrapper must have all methods of that
// interface, and should have them only if the inner controller does.
type Wrapper struct{ Controller }

// Unwrap returns the inner controller.
func (w Wrapper) Unwrap() Controller { return w.Controller }

// As returns the outermost implementation of T in a chain of controllers. The chain starts at
// controller and continues through each method Unwrap() Controller. Use As instead of a type
// assertion to find an optional interface.
func As[T any](controller any) (found T, ok bool) {
	found, ok = controller.(T)
	if ok {
		return found, true
	}
	wrapper, wraps := controller.(interface{ Unwrap() Controller })
	if !wraps {
		return found, false
	}
	found, ok = As[T](wrapper.Unwrap())
	if t, traces := controller.(*traced); traces && ok {
		if optional, known := any(tracedOptional{t}).(T); known {
			return optional, true
		}
	}
	return found, ok
}
