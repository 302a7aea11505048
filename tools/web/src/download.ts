// Saving a file that a script has made or fetched.

/** Hands a file to the browser to save. */
export function offerDownload(content: Blob | string, name: string): void {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  // The browser reads the blob after this function returns, and does not say when it has finished.
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
