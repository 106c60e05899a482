package main

// This file follows steps 1 to 3 of docs/guides/integrators/json-rpc.md.

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
)

const formatVersion uint64 = 1

func publicKey(signingKey ed25519.PrivateKey) []byte { return signingKey.Public().(ed25519.PublicKey) }

func identityOf(key []byte) []byte { return taggedHash("consilium/identity/1", key)[:16] }

// enrolmentProof is the signature with which a key's owner agrees that the sponsor enrols her.
func enrolmentProof(signingKey ed25519.PrivateKey, chainID, sponsor []byte, kind string, encryptionKey []byte) []byte {
	enrolment := encode(chainID, sponsor, kind, publicKey(signingKey), encryptionKey)
	return ed25519.Sign(signingKey, taggedHash("consilium/enrolment/1", enrolment))
}

// signTransaction returns a transaction's ID and its bytes. Each operation is a []any of its name and its body.
func signTransaction(signingKey ed25519.PrivateKey, chainID, nonce []byte, validUntil uint64, operations ...any) (id, transaction []byte) {
	key := publicKey(signingKey)
	unsigned := []any{formatVersion, chainID, identityOf(key), key, nonce, validUntil, operations}
	id = taggedHash("consilium/transaction/1", encode(unsigned...))
	return id, encode(append(unsigned, ed25519.Sign(signingKey, id))...)
}

// verifyTransaction checks a transaction's form, chain and signature, and returns its ID.
func verifyTransaction(transaction, chainID []byte) ([]byte, error) {
	d := &decoder{remaining: transaction}
	d.structure(8)
	d.version()
	signedChainID, sender, key, nonce, validUntil := d.fixedBin(32), d.fixedBin(16), d.fixedBin(32), d.fixedBin(16), d.uint()
	var operations []any
	for range d.array(1, 256) {
		d.structure(2)
		operations = append(operations, []any{d.str(1, 48), d.bin(0, 16_384)})
	}
	signature := d.fixedBin(64)
	if err := d.finish(); err != nil {
		return nil, fmt.Errorf("the transaction is malformed: %w", err)
	}
	if !bytes.Equal(signedChainID, chainID) {
		return nil, errors.New("the transaction belongs to another network")
	}
	id := taggedHash("consilium/transaction/1", encode(formatVersion, chainID, sender, key, nonce, validUntil, operations))
	if !ed25519.Verify(key, id, signature) {
		return nil, errors.New("the transaction's signature is invalid")
	}
	return id, nil
}
