-- A dump of the file supply.sqlite that release ef180154 wrote.
BEGIN TRANSACTION;
CREATE TABLE amounts (lot BLOB NOT NULL, state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL,
        count INTEGER NOT NULL, PRIMARY KEY (lot, state, inside, shipment));
CREATE TABLE cases (name TEXT PRIMARY KEY, state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL);
CREATE TABLE events (id TEXT PRIMARY KEY, hash TEXT NOT NULL, document BLOB NOT NULL, number INTEGER NOT NULL,
        kind TEXT NOT NULL, at_ms INTEGER NOT NULL, is_void INTEGER NOT NULL);
INSERT INTO "events" VALUES('urn:uuid:81bb6a41-7ca4-492d-a01a-b26af087ec24','urn:uuid:81bb6a41-7ca4-492d-a01a-b26af087ec24',X'0520008F7DD21DE77467C155AC16B75098FD4B73C9E8FA6F5BF0F0C527858511',0,'Receiving',1577952036000,0);
INSERT INTO "events" VALUES('urn:uuid:a4647b60-b990-458d-918a-435422475b53','urn:uuid:a4647b60-b990-458d-918a-435422475b53',X'55E745F7E5F430052047CCC0AF28ACAD48DE1521B0A7C8E38ABB2B7626C7B497',0,'Dispensing',1577952036656,0);
INSERT INTO "events" VALUES('urn:uuid:0a5cab96-cad7-4321-98b1-c0128a839032','urn:uuid:0a5cab96-cad7-4321-98b1-c0128a839032',X'DC4B9D9629A209D15F5124253A332F728564CEDC33FC3F02ED0827D6561E42B8',0,'Dispensing',1577952037238,0);
CREATE TABLE letters (place BLOB NOT NULL, kind TEXT NOT NULL, text BLOB NOT NULL, PRIMARY KEY (place, kind));
CREATE TABLE lots (id BLOB PRIMARY KEY, gtin TEXT NOT NULL, lot TEXT NOT NULL, until_ms INTEGER NOT NULL,
        told TEXT NOT NULL, made INTEGER NOT NULL, origin TEXT NOT NULL);
INSERT INTO "lots" VALUES(X'3C56CB4216924409DF1A13759167F038','09521001123457','LA20',1646092800000,'packs',0,'received');
INSERT INTO "lots" VALUES(X'E5E6726CB656DBCF59E73ED940858332','09521001123457','LB20',1646092800000,'packs',0,'received');
CREATE TABLE packs (gtin TEXT NOT NULL, serial TEXT NOT NULL, lot BLOB NOT NULL, place INTEGER NOT NULL,
        state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL, at_ms INTEGER NOT NULL,
        PRIMARY KEY (gtin, serial));
INSERT INTO "packs" VALUES('09521001123457','7RKX2M',X'3C56CB4216924409DF1A13759167F038',0,'sold','',X'',1577952036129);
INSERT INTO "packs" VALUES('09521001123457','C94TQH',X'3C56CB4216924409DF1A13759167F038',1,'held','',X'',0);
INSERT INTO "packs" VALUES('09521001123457','Q7W2ZB',X'E5E6726CB656DBCF59E73ED940858332',0,'sold','',X'',1577952036749);
INSERT INTO "packs" VALUES('09521001123457','H5N6YA',X'E5E6726CB656DBCF59E73ED940858332',1,'held','',X'',0);
CREATE TABLE pages (gtin TEXT NOT NULL, number INTEGER NOT NULL, lot BLOB NOT NULL, first INTEGER NOT NULL,
        count INTEGER NOT NULL, PRIMARY KEY (gtin, number, lot, first));
CREATE TABLE partners (gln TEXT PRIMARY KEY, who BLOB NOT NULL);
INSERT INTO "partners" VALUES('',X'38C3DA38C04DEF2F1B9483CA26489308');
CREATE TABLE seen (what TEXT PRIMARY KEY, place TEXT NOT NULL);
INSERT INTO "seen" VALUES('shipments','86.0');
CREATE TABLE shipments (id BLOB PRIMARY KEY, partner BLOB NOT NULL, is_mine INTEGER NOT NULL, is_return INTEGER NOT NULL,
        is_read INTEGER NOT NULL);
INSERT INTO "shipments" VALUES(X'791C1DC7FF870FAD64D248A2F31DFBFE',X'267402ECA9027EEE4AE719E5ED37A2F7',0,0,1);
CREATE TABLE trades (shipment BLOB NOT NULL, lot BLOB NOT NULL, first INTEGER NOT NULL, count INTEGER NOT NULL,
        at_ms INTEGER NOT NULL, PRIMARY KEY (shipment, lot, first));
INSERT INTO "trades" VALUES(X'791C1DC7FF870FAD64D248A2F31DFBFE',X'3C56CB4216924409DF1A13759167F038',0,2,1577952035213);
INSERT INTO "trades" VALUES(X'791C1DC7FF870FAD64D248A2F31DFBFE',X'E5E6726CB656DBCF59E73ED940858332',0,2,1577952035213);
CREATE TABLE undo_amounts (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, lot, state, inside, shipment, count);
CREATE TABLE undo_cases (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, name, state, inside, shipment);
CREATE TABLE undo_events (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, id, hash, document, number, kind, at_ms, is_void);
CREATE TABLE undo_letters (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, place, kind, text);
CREATE TABLE undo_lots (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, id, gtin, lot, until_ms, told, made, origin);
CREATE TABLE undo_packs (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, gtin, serial, lot, place, state, inside, shipment, at_ms);
CREATE TABLE undo_pages (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, gtin, number, lot, first, count);
CREATE TABLE undo_seen (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, what, place);
CREATE TABLE undo_shipments (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, id, partner, is_mine, is_return, is_read);
CREATE TABLE undo_trades (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, shipment, lot, first, count, at_ms);
CREATE TABLE waiting (id BLOB PRIMARY KEY, raw BLOB NOT NULL);
CREATE INDEX packs_inside ON packs (inside, state);
CREATE INDEX packs_lot ON packs (lot, place);
CREATE INDEX cases_inside ON cases (inside, state);
CREATE INDEX packs_shipment ON packs (shipment, state);
CREATE INDEX cases_shipment ON cases (shipment);
CREATE INDEX lots_name ON lots (gtin, lot);
CREATE INDEX events_hash ON events (hash);
CREATE INDEX trades_lot ON trades (lot);
CREATE TRIGGER lots_insert AFTER INSERT ON lots BEGIN INSERT INTO undo_lots (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER lots_update AFTER UPDATE ON lots BEGIN INSERT INTO undo_lots (changed, is_new, id, gtin, lot, until_ms, told, made, origin) VALUES (old.rowid, 0, old.id, old.gtin, old.lot, old.until_ms, old.told, old.made, old.origin); END;
CREATE TRIGGER lots_delete AFTER DELETE ON lots BEGIN INSERT INTO undo_lots (changed, is_new, id, gtin, lot, until_ms, told, made, origin) VALUES (old.rowid, 0, old.id, old.gtin, old.lot, old.until_ms, old.told, old.made, old.origin); END;
CREATE TRIGGER packs_insert AFTER INSERT ON packs BEGIN INSERT INTO undo_packs (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER packs_update AFTER UPDATE ON packs BEGIN INSERT INTO undo_packs (changed, is_new, gtin, serial, lot, place, state, inside, shipment, at_ms) VALUES (old.rowid, 0, old.gtin, old.serial, old.lot, old.place, old.state, old.inside, old.shipment, old.at_ms); END;
CREATE TRIGGER packs_delete AFTER DELETE ON packs BEGIN INSERT INTO undo_packs (changed, is_new, gtin, serial, lot, place, state, inside, shipment, at_ms) VALUES (old.rowid, 0, old.gtin, old.serial, old.lot, old.place, old.state, old.inside, old.shipment, old.at_ms); END;
CREATE TRIGGER cases_insert AFTER INSERT ON cases BEGIN INSERT INTO undo_cases (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER cases_update AFTER UPDATE ON cases BEGIN INSERT INTO undo_cases (changed, is_new, name, state, inside, shipment) VALUES (old.rowid, 0, old.name, old.state, old.inside, old.shipment); END;
CREATE TRIGGER cases_delete AFTER DELETE ON cases BEGIN INSERT INTO undo_cases (changed, is_new, name, state, inside, shipment) VALUES (old.rowid, 0, old.name, old.state, old.inside, old.shipment); END;
CREATE TRIGGER amounts_insert AFTER INSERT ON amounts BEGIN INSERT INTO undo_amounts (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER amounts_update AFTER UPDATE ON amounts BEGIN INSERT INTO undo_amounts (changed, is_new, lot, state, inside, shipment, count) VALUES (old.rowid, 0, old.lot, old.state, old.inside, old.shipment, old.count); END;
CREATE TRIGGER amounts_delete AFTER DELETE ON amounts BEGIN INSERT INTO undo_amounts (changed, is_new, lot, state, inside, shipment, count) VALUES (old.rowid, 0, old.lot, old.state, old.inside, old.shipment, old.count); END;
CREATE TRIGGER shipments_insert AFTER INSERT ON shipments BEGIN INSERT INTO undo_shipments (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER shipments_update AFTER UPDATE ON shipments BEGIN INSERT INTO undo_shipments (changed, is_new, id, partner, is_mine, is_return, is_read) VALUES (old.rowid, 0, old.id, old.partner, old.is_mine, old.is_return, old.is_read); END;
CREATE TRIGGER shipments_delete AFTER DELETE ON shipments BEGIN INSERT INTO undo_shipments (changed, is_new, id, partner, is_mine, is_return, is_read) VALUES (old.rowid, 0, old.id, old.partner, old.is_mine, old.is_return, old.is_read); END;
CREATE TRIGGER trades_insert AFTER INSERT ON trades BEGIN INSERT INTO undo_trades (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER trades_update AFTER UPDATE ON trades BEGIN INSERT INTO undo_trades (changed, is_new, shipment, lot, first, count, at_ms) VALUES (old.rowid, 0, old.shipment, old.lot, old.first, old.count, old.at_ms); END;
CREATE TRIGGER trades_delete AFTER DELETE ON trades BEGIN INSERT INTO undo_trades (changed, is_new, shipment, lot, first, count, at_ms) VALUES (old.rowid, 0, old.shipment, old.lot, old.first, old.count, old.at_ms); END;
CREATE TRIGGER events_insert AFTER INSERT ON events BEGIN INSERT INTO undo_events (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER events_update AFTER UPDATE ON events BEGIN INSERT INTO undo_events (changed, is_new, id, hash, document, number, kind, at_ms, is_void) VALUES (old.rowid, 0, old.id, old.hash, old.document, old.number, old.kind, old.at_ms, old.is_void); END;
CREATE TRIGGER events_delete AFTER DELETE ON events BEGIN INSERT INTO undo_events (changed, is_new, id, hash, document, number, kind, at_ms, is_void) VALUES (old.rowid, 0, old.id, old.hash, old.document, old.number, old.kind, old.at_ms, old.is_void); END;
CREATE TRIGGER pages_insert AFTER INSERT ON pages BEGIN INSERT INTO undo_pages (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER pages_update AFTER UPDATE ON pages BEGIN INSERT INTO undo_pages (changed, is_new, gtin, number, lot, first, count) VALUES (old.rowid, 0, old.gtin, old.number, old.lot, old.first, old.count); END;
CREATE TRIGGER pages_delete AFTER DELETE ON pages BEGIN INSERT INTO undo_pages (changed, is_new, gtin, number, lot, first, count) VALUES (old.rowid, 0, old.gtin, old.number, old.lot, old.first, old.count); END;
CREATE TRIGGER seen_insert AFTER INSERT ON seen BEGIN INSERT INTO undo_seen (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER seen_update AFTER UPDATE ON seen BEGIN INSERT INTO undo_seen (changed, is_new, what, place) VALUES (old.rowid, 0, old.what, old.place); END;
CREATE TRIGGER seen_delete AFTER DELETE ON seen BEGIN INSERT INTO undo_seen (changed, is_new, what, place) VALUES (old.rowid, 0, old.what, old.place); END;
CREATE TRIGGER letters_insert AFTER INSERT ON letters BEGIN INSERT INTO undo_letters (changed, is_new) VALUES (new.rowid, 1); END;
CREATE TRIGGER letters_update AFTER UPDATE ON letters BEGIN INSERT INTO undo_letters (changed, is_new, place, kind, text) VALUES (old.rowid, 0, old.place, old.kind, old.text); END;
CREATE TRIGGER letters_delete AFTER DELETE ON letters BEGIN INSERT INTO undo_letters (changed, is_new, place, kind, text) VALUES (old.rowid, 0, old.place, old.kind, old.text); END;
COMMIT;
PRAGMA user_version = 1;
