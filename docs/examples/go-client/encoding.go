package main

// This file implements the manual's functions E and T, and a strict MessagePack decoder.

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"
)

// taggedHash is the manual's T(tag, data), where data is the concatenation of the parts.
func taggedHash(tag string, parts ...[]byte) []byte {
	return hash([]byte{byte(len(tag))}, []byte(tag), []byte{0}, slices.Concat(parts...))
}

func hash(parts ...[]byte) []byte {
	digest := sha256.Sum256(slices.Concat(parts...))
	return digest[:]
}

func bigEndian(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

// A family lists the MessagePack forms of one type. Each form starts with a number, which is a value or a length.
type family struct {
	name       string
	fixedFirst byte    // The one-byte form adds the number to this byte.
	fixedCount uint64  // The one-byte form holds the numbers below this count.
	markers    [4]byte // These bytes precede a number of 1, 2, 4 or 8 bytes. Zero means that the form does not exist.
}

var (
	uintFamily  = family{"an integer", 0x00, 128, [4]byte{0xcc, 0xcd, 0xce, 0xcf}}
	binFamily   = family{"a byte string", 0x00, 0, [4]byte{0xc4, 0xc5, 0xc6, 0}}
	strFamily   = family{"a string", 0xa0, 32, [4]byte{0xd9, 0xda, 0xdb, 0}}
	arrayFamily = family{"an array", 0x90, 16, [4]byte{0, 0xdc, 0xdd, 0}}
)

// prefix returns the shortest form of the number.
func (f family) prefix(number uint64) []byte {
	if number < f.fixedCount {
		return []byte{f.fixedFirst + byte(number)}
	}
	for i, marker := range f.markers {
		if width := 1 << i; marker != 0 && number>>(8*width) == 0 {
			return append([]byte{marker}, bigEndian(number)[8-width:]...)
		}
	}
	panic("the value is too long for MessagePack")
}

// encode is the manual's E(a, b, …). A value is a bool, a uint64, a string, a []byte or a []any.
func encode(values ...any) []byte {
	encoded := arrayFamily.prefix(uint64(len(values)))
	for _, value := range values {
		switch value := value.(type) {
		case bool:
			encoded = append(encoded, map[bool]byte{false: 0xc2, true: 0xc3}[value])
		case uint64:
			encoded = append(encoded, uintFamily.prefix(value)...)
		case string:
			encoded = append(append(encoded, strFamily.prefix(uint64(len(value)))...), value...)
		case []byte:
			encoded = append(append(encoded, binFamily.prefix(uint64(len(value)))...), value...)
		case []any:
			encoded = append(encoded, encode(value...)...)
		default:
			panic(fmt.Sprintf("cannot encode a %T", value))
		}
	}
	return encoded
}

// A decoder reads values in order, and accepts only their shortest forms.
// After an error it returns zero values, so the caller checks only the result of finish.
type decoder struct {
	remaining []byte
	err       error
}

func (d *decoder) fail(format string, arguments ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, arguments...)
	}
	d.remaining = nil
}

func (d *decoder) finish() error {
	if len(d.remaining) > 0 {
		d.fail("more bytes follow the last value")
	}
	return d.err
}

func (d *decoder) take(length uint64) []byte {
	if length > uint64(len(d.remaining)) {
		d.fail("the data ends too early")
		return nil
	}
	taken := d.remaining[:length]
	d.remaining = d.remaining[length:]
	return taken
}

// since returns the bytes that the decoder has read since `remaining` had the given value.
func (d *decoder) since(earlier []byte) []byte { return earlier[:len(earlier)-len(d.remaining)] }

// number reads the value or length with which a value of the family starts.
func (d *decoder) number(f family, minimum, maximum uint64) uint64 {
	start := d.remaining
	first := d.take(1)
	if d.err != nil {
		return 0
	}
	number := uint64(first[0] - f.fixedFirst)
	if number >= f.fixedCount {
		form := bytes.IndexByte(f.markers[:], first[0])
		if form < 0 || first[0] == 0 {
			d.fail("expected %s", f.name)
			return 0
		}
		number = 0
		for _, digit := range d.take(1 << form) {
			number = number<<8 | uint64(digit)
		}
	}
	if !bytes.Equal(d.since(start), f.prefix(number)) {
		d.fail("%s is not in its shortest form", f.name)
	} else if number < minimum || number > maximum {
		d.fail("%s has the value or length %d, which is outside %d to %d", f.name, number, minimum, maximum)
	}
	if d.err != nil {
		return 0
	}
	return number
}

func (d *decoder) uint() uint64 { return d.number(uintFamily, 0, math.MaxInt64) }
func (d *decoder) array(minimum, maximum uint64) uint64 {
	return d.number(arrayFamily, minimum, maximum)
}
func (d *decoder) structure(fields uint64)       { d.array(fields, fields) }
func (d *decoder) fixedBin(length uint64) []byte { return d.bin(length, length) }

func (d *decoder) bin(minimum, maximum uint64) []byte {
	return d.take(d.number(binFamily, minimum, maximum))
}

// str reads a string whose limits count characters, not bytes.
func (d *decoder) str(minimum, maximum uint64) string {
	text := d.take(d.number(strFamily, minimum, maximum*utf8.UTFMax))
	if !utf8.Valid(text) || uint64(utf8.RuneCount(text)) > maximum {
		d.fail("a string is too long, or is not UTF-8")
	}
	return string(text)
}

func (d *decoder) version() {
	if version := d.uint(); version != formatVersion {
		d.fail("version %d is not supported", version)
	}
}

// present reports whether an optional value follows. If nil follows instead, it skips the nil.
func (d *decoder) present() bool {
	var isNil bool
	d.remaining, isNil = bytes.CutPrefix(d.remaining, []byte{0xc0})
	return !isNil
}
