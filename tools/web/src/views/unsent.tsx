import type { PendingMessage } from "skein-client";
import { readText } from "skein-client/view";
import { summarizeContent } from "./describe.ts";

interface Props {
  heading: string;
  messages: PendingMessage[];
  drafts?: string[];
}

/** Shows the offline queue with its whole texts, so that the user can copy them before they may be deleted. */
export function UnsentMessages({ heading, messages, drafts = [] }: Props) {
  const texts = [...messages.map(({ message }) => readText(message) || summarizeContent(message)), ...drafts];
  return (
    <div class="unsent">
      <strong>{heading}</strong>
      <ul aria-label={heading} tabIndex={0}>
        {texts.map((text, index) => (
          <li key={index} class="quote" dir="auto">
            {text}
          </li>
        ))}
      </ul>
    </div>
  );
}
