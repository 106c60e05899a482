// The secret that protects a stored wallet, which is a passphrase or a new passkey.

import type { make } from "../passkeys.js";

export type Protection = string | Awaited<ReturnType<typeof make>>;
