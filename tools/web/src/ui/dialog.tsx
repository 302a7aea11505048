// Modal dialogs. The browser's <dialog> traps the focus, closes on Escape and returns the focus afterwards.

import { computed, signal } from "@preact/signals";
import { X } from "lucide-preact";
import { createContext, type ComponentChildren } from "preact";
import { useContext, useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../i18n/index.ts";
import { IconButton } from "./button.tsx";
import { Form } from "./form.tsx";
import { showNear } from "./menu.tsx";

const current = signal<{ key: number; dialog: ComponentChildren }>();
let dialogsOpened = 0;
const Urgent = createContext<ComponentChildren>(null);

export const dialogIsOpen = computed(() => current.value !== undefined);

/** Shows a `Dialog`, in place of any that is open. */
export function openDialog(dialog: ComponentChildren): void {
  closeDialog();
  current.value = { key: ++dialogsOpened, dialog };
}

export function closeDialog(): void {
  document.querySelector<HTMLDialogElement>("dialog.dialog")?.close();
  current.value = undefined;
}

/** Asks before an action that is hard to undo. */
export function confirmAction(label: string, question: string, action: () => Promise<unknown>): void {
  openDialog(
    <FormDialog title={label} submitLabel={label} destructive onSubmit={action}>
      <p>{question}</p>
    </FormDialog>,
  );
}

/** A dialog makes the rest of the page inert, so it repeats `urgent`, which the user must still be able to act on. */
export function DialogHost({ urgent }: { urgent?: ComponentChildren }) {
  return (
    current.value && (
      <Urgent.Provider key={current.value.key} value={urgent}>
        {current.value.dialog}
      </Urgent.Provider>
    )
  );
}

interface DialogProps {
  title: string;
  /** False leaves the focus on the close button, so that a phone does not open its keyboard. */
  focusesField?: boolean;
  /** Makes it a pop-up at this place, which dims nothing and closes on a click elsewhere. */
  anchor?: DOMRect;
  class?: string;
  children: ComponentChildren;
}

export function Dialog({ title, focusesField = true, anchor, class: extraClass = "", children }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  const urgent = useContext(Urgent);
  useLayoutEffect(() => {
    if (anchor) showNear(element.current!, anchor);
    else element.current?.showModal();
    if (focusesField) element.current?.querySelector<HTMLElement>("input, select, [type=submit]")?.focus();
  }, []);
  return (
    <dialog
      ref={element}
      class={`dialog ${anchor ? "pop-up" : extraClass}`}
      aria-labelledby="dialog-title"
      onCancel={closeDialog}
      onClick={(event) => anchor && isOnBackdrop(event) && closeDialog()}
    >
      <div class="dialog-header">
        <h2 id="dialog-title" class="truncate">
          {title}
        </h2>
        <IconButton icon={X} label={t().close} onClick={closeDialog} />
      </div>
      {urgent}
      {children}
    </dialog>
  );
}

function isOnBackdrop({ target, currentTarget, clientX, clientY }: MouseEvent): boolean {
  const { left, right, top, bottom } = (currentTarget as Element).getBoundingClientRect();
  return target === currentTarget && (clientX < left || clientX > right || clientY < top || clientY > bottom);
}

interface FormDialogProps {
  title: string;
  submitLabel: string;
  destructive?: boolean;
  onSubmit: (read: (field: string) => string) => Promise<unknown>;
  children: ComponentChildren;
}

/** A dialog that closes when its form succeeds, and shows the error otherwise. */
export function FormDialog({ title, submitLabel, destructive, onSubmit, children }: FormDialogProps) {
  const buttons = (busy: boolean) => (
    <div class="dialog-buttons">
      <button type="button" class="button" onClick={closeDialog}>
        {t().cancel}
      </button>
      <button type="submit" class={destructive ? "button destructive" : "button primary"} aria-disabled={busy}>
        {submitLabel}
      </button>
    </div>
  );
  return (
    <Dialog title={title}>
      <Form buttons={buttons} onSubmit={(read) => onSubmit(read).then(closeDialog)}>
        {children}
      </Form>
    </Dialog>
  );
}
