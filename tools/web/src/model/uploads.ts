// Files on their way to a conversation.
//
// They wait in the SDK's offline queue with their messages, so they survive a reload and keep their order with the texts.

import { signal } from "@preact/signals";
import { Kind, type proto, type Session } from "skein-client";
import { cutPreview } from "skein-client/view";
import { UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { describeFiles } from "./descriptions.ts";
import { chooseKind, prepareFile, type Prepared } from "./prepare.ts";

const FILES_MAX = 30;
const ALBUM_PICTURES_MAX = 10;

/** What the user has written to go with files. */
export interface Caption {
  text: string;
  mentions?: bigint[];
  replyTo?: Omit<proto.Quote, "$typeName">;
  thread?: bigint;
}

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

  /**
   * Queues a message for each file, and for each run of pictures. The first has the caption. Returns the errors of files
   * that could not be queued.
   */
  async add(conversation: Uint8Array, files: File[], caption: Caption): Promise<unknown[]> {
    if (files.length > FILES_MAX) throw new UserError(t().tooManyFiles(FILES_MAX));
    const errors: unknown[] = [];
    const prepared: Prepared[] = [];
    for (const file of files)
      await prepareFile(file).then(
        (one) => prepared.push(one),
        (error) => errors.push(error),
      );
    let queued = 0;
    for (const group of groupAlbums(prepared)) {
      const queuing = this.addPrepared(
        conversation,
        group,
        queued === 0 ? caption : { text: "", thread: caption.thread },
      );
      await queuing.then(
        () => queued++,
        (error) => errors.push(error),
      );
    }
    if (queued === 0) throw errors[0];
    return errors;
  }

  /** Queues one message with files of one kind. */
  async addPrepared(conversation: Uint8Array, group: Prepared[], { text, ...references }: Caption): Promise<void> {
    const kind = chooseKind(group[0]!.file);
    const extras = {
      ...references,
      preview: makePreview(kind, text, group[0]!.file.name),
      extra: describeFiles(group),
    };
    // The message is whole without its thumbnails, which a server may refuse for their type.
    const files = group.flatMap(({ file, thumbnail }) => [
      { data: file },
      ...(thumbnail ? [{ data: thumbnail, optional: true }] : []),
    ]);
    await this.session.enqueue(conversation, { kind, content: text, extras, files });
  }
}

/** Returns what lists and notifications show for a message with files. */
export function makePreview(kind: number, caption: string, fileName: string): string {
  return cutPreview(caption || (kind === Kind.Image ? "" : fileName));
}

function groupAlbums(prepared: Prepared[]): Prepared[][] {
  const isPicture = ({ file }: Prepared) => chooseKind(file) === Kind.Image;
  const groups: Prepared[][] = [];
  for (const one of prepared) {
    const last = groups.at(-1);
    if (last && last.length < ALBUM_PICTURES_MAX && [...last, one].every(isPicture)) last.push(one);
    else groups.push([one]);
  }
  return groups;
}
