// Files on their way to a conversation.
//
// They are uploaded one at a time, so their messages keep the order in which the user chose them. A file waits in
// memory while the device is offline; once it is uploaded, its message joins the SDK's durable queue.

import { signal, type Signal } from "@preact/signals";
import { Kind, type Session } from "skein-client";
import { hasCode, isUnreachable, UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { rewriteUrl } from "./media.ts";
import { chooseKind, prepareFile } from "./prepare.ts";
import { cutPreview } from "./records.ts";

/** Below the server's default limit of 32 uploads that no message refers to. */
const UPLOADS_MAX = 30;

export interface Upload {
  conversation: Uint8Array;
  file: File;
  caption: string;
  /** From 0 to 1. */
  progress: Signal<number>;
  /** Set if the upload failed. It then waits for `retry` or `cancel`. */
  error: Signal<unknown>;
  abort: AbortController;
}

export class Uploads {
  readonly list = signal<Upload[]>([]);
  private running = false;

  constructor(private readonly session: Session) {
    session.on("status", ({ state }) => {
      if (state !== "online") return;
      const interrupted = ({ error }: Upload) => isUnreachable(error.value) || hasCode(error.value, "transfer_failed");
      for (const upload of this.list.value.filter(interrupted)) upload.error.value = undefined;
      void this.run();
    });
  }

  /** Queues one message per file. The first has the caption. */
  add(conversation: Uint8Array, files: File[], caption: string): void {
    if (this.list.value.length + files.length > UPLOADS_MAX) throw new UserError(t().tooManyFiles(UPLOADS_MAX));
    const uploads = files.map((file, index) => ({
      conversation,
      file,
      caption: index === 0 ? caption : "",
      progress: signal(0),
      error: signal(),
      abort: new AbortController(),
    }));
    this.list.value = [...this.list.value, ...uploads];
    void this.run();
  }

  retry(upload: Upload): void {
    upload.error.value = undefined;
    void this.run();
  }

  cancel(upload: Upload): void {
    upload.abort.abort();
    this.remove(upload);
  }

  private async run(): Promise<void> {
    if (this.running) return;
    this.running = true;
    while (this.session.status.state === "online") {
      const upload = this.list.value.find(({ error }) => error.value === undefined);
      if (!upload) break;
      await this.send(upload).catch((error) => (upload.error.value = error as unknown));
    }
    this.running = false;
  }

  private async send(upload: Upload): Promise<void> {
    const { conversation, caption } = upload;
    const { file, thumbnail } = await prepareFile(upload.file);
    const media = await this.session.upload(file, {
      conversation,
      name: file.name,
      signal: upload.abort.signal,
      rewriteUrl,
      onProgress: ({ loaded, total }) => (upload.progress.value = loaded / Math.max(1, total)),
    });
    // The message is whole without its thumbnail, which a server may refuse for its type.
    const options = { conversation, signal: upload.abort.signal, rewriteUrl };
    const thumbnailId = thumbnail && (await this.session.upload(thumbnail, options).catch(() => undefined));
    upload.abort.signal.throwIfAborted();
    const kind = chooseKind(file);
    const preview = cutPreview(caption || (kind === Kind.Image ? "" : file.name));
    const content = new TextEncoder().encode(caption);
    await this.session.enqueue(conversation, {
      kind,
      content,
      extras: { preview, media: thumbnailId ? [media, thumbnailId] : [media] },
    });
    this.remove(upload);
  }

  private remove(upload: Upload): void {
    this.list.value = this.list.value.filter((other) => other !== upload);
  }
}
