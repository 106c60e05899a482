// Parses PDF files for records/documents/pdf.ts. The library starts to listen when it is imported.

import "pdfjs-dist/legacy/build/pdf.worker.mjs";
