// The build embeds these files as bytes.

declare module "*.wasm" {
  const bytes: Uint8Array;
  export default bytes;
}

declare module "*.pfb" {
  const bytes: Uint8Array;
  export default bytes;
}

declare module "pdfjs-dist/legacy/build/pdf.worker.mjs";
