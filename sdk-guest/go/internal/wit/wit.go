// Package wit has WIT's generic types, under the names that the generated bindings in its subfolders use.
package wit

// The values of Tag are the discriminants of the canonical ABI.
const (
	OptionNone = 0
	OptionSome = 1
	ResultOk   = 0
	ResultErr  = 1
)

// Unit is the payload of a case that has none.
type Unit struct{}

// Tuple2 is tuple<A, B>.
type Tuple2[A, B any] struct {
	F0 A
	F1 B
}

// Option is option<T>.
type Option[T any] struct {
	value T
	tag   uint8
}

// None returns an option without a value.
func None[T any]() Option[T] { return Option[T]{} }

// Some returns an option with a value.
func Some[T any](value T) Option[T] { return Option[T]{value, OptionSome} }

// Optional returns an option that has no value if pointer is nil.
func Optional[T any](pointer *T) Option[T] {
	if pointer == nil {
		return None[T]()
	}
	return Some(*pointer)
}

// Tag returns OptionNone or OptionSome.
func (o Option[T]) Tag() uint8 { return o.tag }

// Some returns the value, or the zero value if there is none.
func (o Option[T]) Some() T { return o.value }

// Get returns the value and whether there is one.
func (o Option[T]) Get() (T, bool) { return o.value, o.tag == OptionSome }

// Result is result<T, E>.
type Result[T, E any] struct {
	value   T
	failure E
	tag     uint8
}

// Ok returns a success.
func Ok[T, E any](value T) Result[T, E] { return Result[T, E]{value: value} }

// Err returns a failure.
func Err[T, E any](failure E) Result[T, E] { return Result[T, E]{failure: failure, tag: ResultErr} }

// From returns value if err is nil, and otherwise the failure that convert makes of err.
func From[T, E any](value T, err error, convert func(error) E) Result[T, E] {
	if err != nil {
		return Err[T](convert(err))
	}
	return Ok[T, E](value)
}

// Tag returns ResultOk or ResultErr.
func (r Result[T, E]) Tag() uint8 { return r.tag }

// IsErr reports whether r is a failure.
func (r Result[T, E]) IsErr() bool { return r.tag == ResultErr }

// Ok returns the value, or the zero value after a failure.
func (r Result[T, E]) Ok() T { return r.value }

// Err returns the failure, or the zero value after a success.
func (r Result[T, E]) Err() E { return r.failure }
