package main

// This file follows step 4 of docs/reference/receipt-format.md, which checks the validators' commit signatures.

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math/bits"
	"slices"
)

const validatorsMax = 60

type validator struct{ Key, Institution hexBytes }

func validatorArray(validators []validator) (array []any) {
	for _, member := range validators {
		array = append(array, []any{[]byte(member.Key), []byte(member.Institution)})
	}
	return array
}

func sortedByKey(validators []validator) []validator {
	sorted := slices.Clone(validators)
	slices.SortFunc(sorted, func(a, b validator) int { return bytes.Compare(a.Key, b.Key) })
	return sorted
}

func hasAscendingKeys(validators []validator) bool {
	for i, member := range validators {
		if len(member.Key) != ed25519.PublicKeySize || i > 0 && bytes.Compare(validators[i-1].Key, member.Key) >= 0 {
			return false
		}
	}
	return true
}

// setMatches reports whether the validators are a valid set with the expected hash.
func setMatches(validators []validator, expectedHash []byte) bool {
	return len(validators) >= 1 && len(validators) <= validatorsMax && hasAscendingKeys(validators) &&
		bytes.Equal(taggedHash("consilium/validators/1", encode(validatorArray(validators))), expectedHash)
}

// verifyCertified checks that exactly a quorum of the validators signed the header.
func verifyCertified(validators []validator, block header, commit sealing) error {
	if !setMatches(validators, block.validatorsHash) {
		return fmt.Errorf("header %d names other validators", block.height)
	}
	faults := (len(validators) - 1) / 3
	quorum := (len(validators) + faults + 2) / 2 // This is (n + f + 1) / 2, rounded up.
	if bits.OnesCount64(commit.sealers) != quorum || commit.sealers>>len(validators) != 0 || len(commit.signatures) != 64*quorum {
		return fmt.Errorf("header %d does not have the signatures of exactly %d validators", block.height, quorum)
	}
	digest := taggedHash("consilium/seal/1", block.chainID, bigEndian(block.height), bigEndian(commit.view), block.hash)
	signatures := commit.signatures
	for i, member := range validators {
		if commit.sealers>>i&1 == 0 {
			continue
		}
		if !ed25519.Verify(ed25519.PublicKey(member.Key), digest, signatures[:64]) {
			return fmt.Errorf("a signature of header %d is invalid", block.height)
		}
		signatures = signatures[64:]
	}
	return nil
}

// applyChange returns the set that follows the current one.
func applyChange(current []validator, change setChange) ([]validator, error) {
	invalid := fmt.Errorf("the change of validators at height %d is invalid", change.header.height)
	if len(change.removed)+len(change.added) == 0 || !hasAscendingKeys(change.added) {
		return nil, invalid
	}
	for i, index := range change.removed {
		if index >= len(current) || i > 0 && index <= change.removed[i-1] {
			return nil, invalid
		}
	}
	next := slices.Clone(change.added)
	for index, member := range current {
		isMember := func(added validator) bool {
			return bytes.Equal(added.Key, member.Key) && bytes.Equal(added.Institution, member.Institution)
		}
		if slices.ContainsFunc(change.added, isMember) {
			return nil, invalid
		}
		if !slices.Contains(change.removed, index) {
			next = append(next, member)
		}
	}
	next = sortedByKey(next)
	if !setMatches(next, change.header.nextValidatorsHash) {
		return nil, invalid
	}
	return next, nil
}

// verifySignatures follows the validator sets from the genesis file, or from the receipt's start, up to the top header.
func (r receipt) verifySignatures(network genesis) (err error) {
	validators, height, top := sortedByKey(network.Validators), uint64(0), r.top()
	if r.start != nil {
		validators, height = r.start.validators, r.start.header.height
		if !setMatches(validators, r.start.header.nextValidatorsHash) || height >= top.height {
			return errors.New("the receipt's start is invalid")
		}
	}
	for _, change := range r.changes {
		if change.header.height <= height || change.header.height >= top.height {
			return errors.New("the changes of validators are out of order")
		}
		if err := verifyCertified(validators, change.header, change.sealing); err != nil {
			return err
		}
		if validators, err = applyChange(validators, change); err != nil {
			return err
		}
		height = change.header.height
	}
	return verifyCertified(validators, top, *r.sealing)
}
