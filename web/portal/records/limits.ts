// The ledger's limits on reading records, which pages and workers share.

/** The most records that one access request can name. */
export const NAMED_RECORDS_MAX = 256;
