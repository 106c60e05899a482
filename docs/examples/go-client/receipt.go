package main

// This file decodes the structures under "File format" in docs/reference/receipt-format.md.

const receiptBytesMax = 16 << 20

type receipt struct {
	statement statement
	header    header
	extension *extension
	sealing   *sealing
	start     *start
	changes   []setChange
	checksum  []byte
}

type header struct {
	hash, chainID                                   []byte
	height, timeMs                                  uint64
	batchesRoot, stateRoot, receiptsRoot            []byte
	validatorsHash, nextValidatorsHash, historyRoot []byte
}

type extension struct {
	header    header
	inHistory merklePath
}

type sealing struct {
	view, sealers uint64
	signatures    []byte
}

type start struct {
	header     header
	validators []validator
}

type setChange struct {
	header  header
	sealing sealing
	removed []int
	added   []validator
}

type merklePath struct {
	left     uint64
	siblings [][]byte
}

func decodeReceipt(file []byte) (r receipt, err error) {
	d := &decoder{remaining: file}
	if len(file) > receiptBytesMax {
		d.fail("the file is larger than %d bytes", receiptBytesMax)
	}
	d.structure(8)
	d.version()
	r.statement, r.header = d.statement(), d.header()
	if d.present() {
		d.structure(2)
		r.extension = &extension{d.header(), d.path()}
	}
	if d.present() {
		commit := d.sealing()
		r.sealing = &commit
	}
	if d.present() {
		d.structure(2)
		r.start = &start{d.header(), d.validators(1)}
	}
	for range d.array(0, 1024) {
		r.changes = append(r.changes, d.setChange())
	}
	r.checksum = d.fixedBin(32)
	return r, d.finish()
}

// statement reads every kind of statement except "entry".
func (d *decoder) statement() statement {
	fields, kind := d.array(4, 6), d.str(1, 11)
	switch {
	case kind == "transaction" && fields == 6:
		return transactionStatement{d.bin(0, 131_072), d.fixedBin(32), d.uint(), d.path(), d.path()}
	case kind == "verdict" && fields == 4:
		return verdictStatement{d.bin(0, 131_072), d.bin(0, 8<<20), d.path()}
	case kind == "state" && fields == 4:
		return d.stateStatement()
	}
	d.fail("a statement of the kind %q with %d fields is not supported", kind, fields)
	return nil
}

func (d *decoder) header() (block header) {
	encoding := d.remaining
	d.structure(13)
	d.version()
	block.chainID, block.height = d.fixedBin(32), d.uint()
	d.fixedBin(32) // parent
	block.timeMs = d.uint()
	d.fixedBin(32) // primary
	d.uint()       // lost
	block.batchesRoot, block.stateRoot, block.receiptsRoot = d.fixedBin(32), d.fixedBin(32), d.fixedBin(32)
	block.validatorsHash, block.nextValidatorsHash, block.historyRoot = d.fixedBin(32), d.fixedBin(32), d.fixedBin(32)
	block.hash = taggedHash("consilium/header/1", d.since(encoding))
	return block
}

func (d *decoder) path() (path merklePath) {
	d.structure(2)
	path.left = d.uint()
	for range d.array(0, 63) {
		path.siblings = append(path.siblings, d.fixedBin(32))
	}
	return path
}

func (d *decoder) sealing() sealing {
	d.structure(3)
	return sealing{d.uint(), d.uint(), d.bin(0, 64*validatorsMax)}
}

func (d *decoder) validators(minimum uint64) (validators []validator) {
	for range d.array(minimum, validatorsMax) {
		d.structure(2)
		validators = append(validators, validator{d.fixedBin(32), d.fixedBin(16)})
	}
	return validators
}

func (d *decoder) setChange() (change setChange) {
	d.structure(4)
	change.header, change.sealing = d.header(), d.sealing()
	for range d.array(0, validatorsMax) {
		change.removed = append(change.removed, int(d.number(uintFamily, 0, validatorsMax-1)))
	}
	change.added = d.validators(0)
	return change
}
