// The building blocks of the admin page's screens.

import type { ComponentChildren } from "preact";
import { Field, Form } from "../ui/form.tsx";
import { linkTo, navigate, readParameter, route } from "./route.ts";

interface TableProps<Row> {
  /** The table's name. It is shown above the table unless `untitled` is set. */
  title: string;
  untitled?: boolean;
  /** Each column's heading, and its cell for a row. */
  columns: Record<string, (row: Row) => ComponentChildren>;
  /** Nothing is shown while the rows are undefined. */
  rows?: Row[];
  empty?: string;
}

export function Table<Row>({ title, untitled, columns, rows, empty = "None." }: TableProps<Row>) {
  if (!rows) return null;
  return (
    <div class="block">
      {!untitled && <h2>{title}</h2>}
      {rows.length === 0 ? (
        <p class="card muted">{empty}</p>
      ) : (
        <div class="table" role="region" aria-label={title} tabIndex={0}>
          <table>
            <thead>
              <tr>
                {Object.keys(columns).map((heading) => (
                  <th scope="col">{heading}</th>
                ))}
              </tr>
            </thead>
            <tbody>
              {rows.map((row) => (
                <tr>
                  {Object.values(columns).map((renderCell) => (
                    <td>{renderCell(row)}</td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </div>
  );
}

/** Labelled values. A value that is `false` is left out. */
export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  const shown = Object.entries(facts).filter(([, value]) => value !== false);
  return <dl class="card facts">{shown.map(([label, value]) => [<dt>{label}</dt>, <dd>{value}</dd>])}</dl>;
}

export function Status({ tone, children }: { tone: "good" | "warning" | "bad"; children: ComponentChildren }) {
  return <span class={`status ${tone}`}>{children}</span>;
}

export function Warning({ children }: { children: ComponentChildren }) {
  return (
    <p class="warning-note" role="status">
      {children}
    </p>
  );
}

/** Text that a user chose. It is isolated, so that right-to-left text cannot reorder what surrounds it. */
export function UserText({ text }: { text: string }) {
  return <bdi class="user-text">{text}</bdi>;
}

export function UserLink({ user, name }: { user: string; name?: string }) {
  return (
    <a class="link" href={linkTo("users", { id: user })}>
      {name ? <UserText text={name} /> : <code>{user}</code>}
    </a>
  );
}

/** A form whose fields are the parameters of the open screen. `fields` maps each parameter to its label. */
export function ParameterForm({ fields, action }: { fields: Record<string, string>; action: string }) {
  function submit(read: (field: string) => string) {
    const parameters = Object.fromEntries(Object.keys(fields).map((name) => [name, read(name).trim()]));
    navigate(linkTo(route.value.screen, parameters));
    return Promise.resolve();
  }
  const button = () => (
    <button type="submit" class="button primary">
      {action}
    </button>
  );
  return (
    <div class="parameters">
      <Form onSubmit={submit} buttons={button}>
        {Object.entries(fields).map(([name, label]) => (
          <Field label={label} name={name} defaultValue={readParameter(name)} />
        ))}
      </Form>
    </div>
  );
}
