package main

// This file follows "State proofs" in docs/reference/state.md. A client that verifies only transactions does not need it.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
)

type stateStatement struct {
	key    []byte
	value  *hexBytes // It is nil if the statement says that the key is absent.
	steps  []branchStep
	bucket []byte
}

type branchStep struct {
	bitmap   uint16
	siblings []byte
}

func (d *decoder) stateStatement() (s stateStatement) {
	s.key = d.bin(1, 128)
	if d.present() {
		value := hexBytes(d.bin(0, 65_536))
		s.value = &value
	}
	d.structure(2)
	for range d.array(0, 64) {
		d.structure(2)
		s.steps = append(s.steps, branchStep{uint16(d.number(uintFamily, 1, 65_535)), d.bin(0, 512)})
	}
	s.bucket = d.bin(0, 24*64)
	return s
}

func (s stateStatement) verify(block header) (fact, error) {
	keyHash := taggedHash("consilium/state-key/1", s.key)
	if block.height < 1 || !s.bucketAgrees(keyHash) || !bytes.Equal(s.root(keyHash), block.stateRoot) {
		return fact{}, errors.New("the block does not certify this value for this key")
	}
	return fact{Kind: "state", Height: block.height - 1, TimeMs: block.timeMs, Key: s.key, Value: s.value}, nil
}

func nibble(digest []byte, depth int) byte { return digest[depth/2] >> (4 - 4*(depth%2)) & 15 }

// bucketAgrees reports whether the bucket is well formed, and has the stated value or absence.
func (s stateStatement) bucketAgrees(keyHash []byte) bool {
	if len(s.bucket)%64 != 0 {
		return false
	}
	var previousKeyHash, valueHash []byte
	for entries := s.bucket; len(entries) > 0; entries = entries[64:] {
		entryKeyHash := entries[:32]
		if bytes.Compare(previousKeyHash, entryKeyHash) >= 0 {
			return false
		}
		for depth := range s.steps {
			if nibble(entryKeyHash, depth) != nibble(keyHash, depth) {
				return false
			}
		}
		if bytes.Equal(entryKeyHash, keyHash) {
			valueHash = entries[32:64]
		}
		previousKeyHash = entryKeyHash
	}
	if s.value == nil {
		return valueHash == nil
	}
	return bytes.Equal(valueHash, taggedHash("consilium/state-value/1", *s.value))
}

// root returns the state root to which the proof leads, or nil if a step is invalid.
func (s stateStatement) root(keyHash []byte) []byte {
	var node []byte
	if len(s.bucket) > 0 {
		node = taggedHash("consilium/state-bucket/1", s.bucket)
	} else if len(s.steps) == 0 {
		return taggedHash("consilium/state-empty/1")
	}
	for depth, step := range slices.Backward(s.steps) {
		slotBit := uint16(1) << nibble(keyHash, depth)
		if (step.bitmap&slotBit != 0) != (node != nil) || len(step.siblings) != 32*bits.OnesCount16(step.bitmap&^slotBit) {
			return nil
		}
		offset := 32 * bits.OnesCount16(step.bitmap&(slotBit-1))
		bitmap := binary.BigEndian.AppendUint16(nil, step.bitmap)
		node = taggedHash("consilium/state-branch/1", bitmap, step.siblings[:offset], node, step.siblings[offset:])
	}
	return node
}
