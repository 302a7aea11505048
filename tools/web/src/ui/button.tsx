import type { LucideIcon } from "lucide-preact";
import type { TargetedMouseEvent } from "preact";
import { reportFailure } from "./toast.tsx";

interface IconButtonProps {
  icon: LucideIcon;
  /** The tooltip, and the name that a screen reader announces. */
  label: string;
  onClick: (event: TargetedMouseEvent<HTMLButtonElement>) => void;
  class?: string;
  /** A number for a badge, which is shown unless it is 0. */
  count?: number;
  disabled?: boolean;
  tabIndex?: number;
  "aria-expanded"?: boolean;
  "aria-haspopup"?: "menu" | "dialog";
}

export function IconButton({ icon: Icon, label, count = 0, class: extraClass = "", ...attributes }: IconButtonProps) {
  // The count describes the button, and is no part of the name by which a user of voice control calls it.
  const badge = count > 99 ? "99+" : String(count);
  return (
    <button
      type="button"
      class={`icon-button ${extraClass}`}
      aria-label={label}
      aria-description={count > 0 ? badge : undefined}
      title={label}
      {...attributes}
    >
      <Icon size={20} />
      {count > 0 && <span class="badge" data-count={badge} />}
    </button>
  );
}

interface RowButtonProps {
  icon: LucideIcon;
  label: string;
  danger?: boolean;
  onClick: () => void;
}

/** A button that fills a row of a list. */
export function RowButton({ icon: Icon, label, danger, onClick }: RowButtonProps) {
  return (
    <button type="button" class={danger ? "row danger" : "row"} onClick={onClick}>
      <Icon size={20} />
      {label}
    </button>
  );
}

interface SwitchRowProps {
  icon: LucideIcon;
  label: string;
  checked: boolean;
  onChange: (checked: boolean) => Promise<unknown>;
}

/** A setting that is on or off. The switch moves only once the change has taken effect. */
export function SwitchRow({ icon: Icon, label, checked, onChange }: SwitchRowProps) {
  return (
    <button
      type="button"
      class="row"
      role="switch"
      aria-checked={checked}
      onClick={() => reportFailure(onChange(!checked))}
    >
      <Icon size={20} />
      <span class="row-text">{label}</span>
      <span class="switch" />
    </button>
  );
}
