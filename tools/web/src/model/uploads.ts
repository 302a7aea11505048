// Files on their way to a conversation.
//
// They wait in the SDK's offline queue with their messages, so they survive a reload and keep their order with the texts.

import { signal } from "@preact/signals";
import { Kind, type Session } from "skein-client";
import { UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { chooseKind, prepareFile } from "./prepare.ts";
import { cutPreview } from "./records.ts";

const FILES_MAX = 30;

export class Uploads {
  /** The pending message whose files this tab is uploading. */
  private readonly running = signal({ id: -1, loaded: 0, total: 0 });

  constructor(private readonly session: Session) {
    session.on("upload", (progress) => (this.running.value = progress));
  }

  /** Returns how much of a pending message's files has been uploaded, from 0 to 1. */
  progress(id: number): number {
    const running = this.running.value;
    return running.id === id ? running.loaded / Math.max(1, running.total) : 0;
  }

  /** Queues one message per file. The first has the caption. Returns the errors of files that could not be queued. */
  async add(conversation: Uint8Array, files: File[], caption: string): Promise<unknown[]> {
    if (files.length > FILES_MAX) throw new UserError(t().tooManyFiles(FILES_MAX));
    const errors: unknown[] = [];
    for (const [index, file] of files.entries()) {
      const isFirst = index === errors.length;
      await this.enqueue(conversation, file, isFirst ? caption : "").catch((error) => errors.push(error));
    }
    if (errors.length === files.length) throw errors[0];
    return errors;
  }

  private async enqueue(conversation: Uint8Array, chosen: File, caption: string): Promise<void> {
    const { file, thumbnail } = await prepareFile(chosen);
    const kind = chooseKind(file);
    const preview = cutPreview(caption || (kind === Kind.Image ? "" : file.name));
    // The message is whole without its thumbnail, which a server may refuse for its type.
    const files = [{ data: file }, ...(thumbnail ? [{ data: thumbnail, optional: true }] : [])];
    await this.session.enqueue(conversation, { kind, content: caption, extras: { preview }, files });
  }
}
