package native

import (
	"reflect"
	"unsafe"
)

// field returns a field of the struct that a value is or points to; an invalid value if there is none.
func field(value reflect.Value, name string) reflect.Value {
	for value.Kind() == reflect.Ptr || value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	if value.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return value.FieldByName(name)
}

// valueOf returns the content of a field, even of a private one; nil if there is no such field.
func valueOf(field reflect.Value) interface{} {
	if !field.CanAddr() {
		return nil
	}
	// The new pointer has the field's own type and address, so it only lifts the check of visibility.
	return reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Elem().Interface()
}

// setField sets a public field that early versions of gRPC lack.
func setField(target interface{}, name string, value interface{}) {
	if f := field(reflect.ValueOf(target), name); f.CanSet() {
		f.Set(reflect.ValueOf(value))
	}
}
