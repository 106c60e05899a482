// Collects the files of a BagIt package (RFC 8493) and packs them into a ZIP archive. Contents stay in blobs, which a
// browser can keep on disk.

import { downloadZip } from "client-zip";
import { piecesOf } from "../../client/rpc.js";
import { sodium } from "../../client/sodium.js";
import { toHex } from "../../msgpack.js";

const DECLARATION = "BagIt-Version: 1.0\nTag-File-Character-Encoding: UTF-8\n";
const OWNER_ONLY = 0o600;

export class Bag {
  readonly #files = new Map<string, { content: Blob; digest: string }>();

  /** Adds a file. The name of a payload file begins with `data/`. */
  async add(name: string, content: Blob | string): Promise<void> {
    const blob = new Blob([content]);
    const state = sodium.crypto_hash_sha256_init();
    for await (const piece of piecesOf(new Response(blob))) sodium.crypto_hash_sha256_update(state, piece);
    this.#files.set(name, { content: blob, digest: toHex(sodium.crypto_hash_sha256_final(state)) });
  }

  /** Returns the payload manifest. */
  manifest(): string {
    return this.#checksums(true);
  }

  /** Adds the declaration and the manifests, and returns an archive that has the bag in `folder`. */
  async finish(folder: string): Promise<Blob> {
    const sizes = this.#names(true).map((name) => this.#files.get(name)!.content.size);
    const oxum = `${sizes.reduce((sum, size) => sum + size, 0)}.${sizes.length}`;
    await this.add("bagit.txt", DECLARATION);
    await this.add("bag-info.txt", `Bag-Software-Agent: Consilium\nPayload-Oxum: ${oxum}\n`);
    await this.add("manifest-sha256.txt", this.manifest());
    await this.add("tagmanifest-sha256.txt", this.#checksums(false));
    return downloadZip([...this.#files].map(([name, { content }]) => ({ name: `${folder}/${name}`, input: content, mode: OWNER_ONLY }))).blob();
  }

  #names(isPayload: boolean): string[] {
    return [...this.#files.keys()].filter((name) => name.startsWith("data/") === isPayload).toSorted();
  }

  #checksums(isPayload: boolean): string {
    return this.#names(isPayload).map((name) => `${this.#files.get(name)!.digest}  ${name}\n`).join("");
  }
}
