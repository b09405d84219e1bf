package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
)

const (
	// preambleBytes is the size of the magic number and version that start a component or a core module.
	preambleBytes     = 8
	coreModuleSection = 1
	codeSection       = 10

	opI32Const = 0x41
	opDrop     = 0x1a
	opEnd      = 0x0b
)

var errMalformed = errors.New("not a WebAssembly component with code")

// variant returns a component that behaves like the given one, but whose code differs for each number below 2^28: the last function
// of its largest core module also pushes the number and drops it.
func variant(component []byte, number int) ([]byte, error) {
	return editSection(component, coreModuleSection, func(module []byte) ([]byte, error) {
		return editSection(module, codeSection, func(code []byte) ([]byte, error) {
			_, offset := binary.Uvarint(code)
			if offset <= 0 {
				return nil, errMalformed
			}
			for {
				body, rest, err := cutSized(code[offset:])
				if err != nil || !bytes.HasSuffix(body, []byte{opEnd}) {
					return nil, errMalformed
				}
				if len(rest) == 0 {
					constant := binary.AppendUvarint([]byte{opI32Const}, uint64(number))
					return slices.Concat(code[:offset], sized(slices.Concat(body[:len(body)-1], constant, []byte{opDrop, opEnd}))), nil
				}
				offset = len(code) - len(rest)
			}
		})
	})
}

// editSection replaces the content of the largest section with this id.
func editSection(file []byte, id byte, edit func([]byte) ([]byte, error)) ([]byte, error) {
	var before, largest, after []byte
	for offset := preambleBytes; offset < len(file); {
		content, rest, err := cutSized(file[offset+1:])
		if err != nil {
			return nil, err
		}
		if file[offset] == id && len(content) > len(largest) {
			before, largest, after = file[:offset+1], content, rest
		}
		offset = len(file) - len(rest)
	}
	if largest == nil {
		return nil, errMalformed
	}
	edited, err := edit(largest)
	return slices.Concat(before, sized(edited), after), err
}

// cutSized splits off content that follows its size. Go's Uvarint is WebAssembly's LEB128.
func cutSized(data []byte) (content, rest []byte, err error) {
	size, length := binary.Uvarint(data)
	if length <= 0 || size > uint64(len(data)-length) {
		return nil, nil, errMalformed
	}
	return data[length:][:size], data[length:][size:], nil
}

func sized(content []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(len(content))), content...)
}
