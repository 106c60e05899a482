package main

// This file follows the steps under "Verification" in docs/reference/receipt-format.md.

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// A fact is what a valid receipt proves. Height is the block that the fact concerns, and TimeMs is the time of the receipt's header.
type fact struct {
	Kind        string    `json:"kind"`
	Height      uint64    `json:"height"`
	TimeMs      uint64    `json:"time_ms"`
	Transaction hexBytes  `json:"transaction,omitempty"`
	Code        string    `json:"code,omitempty"`
	Key         hexBytes  `json:"key,omitempty"`
	Value       *hexBytes `json:"value,omitempty"` // It is nil if the key is absent.
}

type statement interface {
	verify(block header) (fact, error)
}

// verifyReceipt needs no connection to a node. trustedHash is the hash of a header that the caller trusts, or empty.
func verifyReceipt(file []byte, network genesis, trustedHash []byte) (fact, error) {
	r, err := decodeReceipt(file)
	if err != nil {
		return fact{}, fmt.Errorf("cannot decode the receipt: %w", err)
	}
	// Step 1.
	if !bytes.Equal(r.checksum, taggedHash("consilium/receipt/1", file[:len(file)-34])) {
		return fact{}, errors.New("the receipt is damaged, because its checksum is wrong")
	}
	// Step 2. The decoder has checked the versions.
	for _, block := range r.headers() {
		if !bytes.Equal(block.chainID, network.ChainID) {
			return fact{}, errors.New("the receipt belongs to another network")
		}
	}
	// Step 3.
	if err := r.verifyTrust(trustedHash); err != nil {
		return fact{}, err
	}
	// Step 4.
	if r.sealing != nil {
		if err := r.verifySignatures(network); err != nil {
			return fact{}, err
		}
	}
	// Step 5.
	if later := r.extension; later != nil {
		if later.header.height <= r.header.height || !later.inHistory.leadsTo(later.header.historyRoot, r.header.hash) {
			return fact{}, errors.New("the receipt's header is not in the history of its extension")
		}
	}
	// Step 7.
	return r.statement.verify(r.header)
}

func (r receipt) top() header {
	if r.extension != nil {
		return r.extension.header
	}
	return r.header
}

func (r receipt) headers() []header {
	headers := []header{r.header, r.top()}
	if r.start != nil {
		headers = append(headers, r.start.header)
	}
	for _, change := range r.changes {
		headers = append(headers, change.header)
	}
	return headers
}

func (r receipt) verifyTrust(trustedHash []byte) error {
	var anchors []header
	switch {
	case r.sealing == nil && (r.start != nil || len(r.changes) > 0):
		return errors.New("the receipt names validators, but has no signatures")
	case r.sealing == nil:
		anchors = []header{r.top()}
	case r.start != nil:
		anchors = []header{r.start.header}
	case len(trustedHash) == 0:
		return nil
	default:
		anchors = r.headers()
	}
	if !slices.ContainsFunc(anchors, func(block header) bool { return bytes.Equal(block.hash, trustedHash) }) {
		return errors.New("the receipt does not rest on a header that you trust")
	}
	return nil
}

// root follows step 6. It returns nil if the path is invalid.
func (path merklePath) root(leaf []byte) []byte {
	if path.left>>len(path.siblings) != 0 {
		return nil
	}
	node := hash([]byte{0}, leaf)
	for i, sibling := range path.siblings {
		switch {
		case path.left>>i&1 == 0:
			node = hash([]byte{1}, node, sibling)
		case bytes.Equal(sibling, node):
			return nil
		default:
			node = hash([]byte{1}, sibling, node)
		}
	}
	return node
}

func (path merklePath) leadsTo(root, leaf []byte) bool { return bytes.Equal(path.root(leaf), root) }

type transactionStatement struct {
	transaction, author []byte
	sequence            uint64
	inBatch, inBlock    merklePath
}

func (s transactionStatement) verify(block header) (fact, error) {
	id, err := verifyTransaction(s.transaction, block.chainID)
	if err != nil {
		return fact{}, err
	}
	batchRoot := s.inBatch.root(s.transaction)
	batchDigest := taggedHash("consilium/batch/1", block.chainID, s.author, bigEndian(s.sequence), batchRoot)
	if batchRoot == nil || !s.inBlock.leadsTo(block.batchesRoot, batchDigest) {
		return fact{}, errors.New("the transaction is not in the block")
	}
	return fact{Kind: "transaction", Height: block.height, TimeMs: block.timeMs, Transaction: id}, nil
}

type verdictStatement struct {
	transaction, leaf []byte
	inBlock           merklePath
}

func (s verdictStatement) verify(block header) (fact, error) {
	id, err := verifyTransaction(s.transaction, block.chainID)
	if err != nil {
		return fact{}, err
	}
	d := &decoder{remaining: s.leaf}
	d.structure(4)
	leafID, code := d.fixedBin(32), d.str(0, 64)
	if d.present() {
		d.number(uintFamily, 0, 255) // failed
	}
	for range d.array(0, 256) {
		d.bin(0, 16_384) // results
	}
	if err := d.finish(); err != nil {
		return fact{}, fmt.Errorf("the transaction's outcome is malformed: %w", err)
	}
	if block.height < 1 || !bytes.Equal(leafID, id) || !s.inBlock.leadsTo(block.receiptsRoot, s.leaf) {
		return fact{}, errors.New("the block does not certify this outcome for this transaction")
	}
	return fact{Kind: "verdict", Height: block.height - 1, TimeMs: block.timeMs, Transaction: id, Code: code}, nil
}
