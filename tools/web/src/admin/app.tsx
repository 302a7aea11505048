import {
  Activity,
  Archive,
  Flag,
  KeyRound,
  LogOut,
  MessageCircleQuestionMark,
  MessagesSquare,
  ScrollText,
  Server,
  Users,
  Webhook,
} from "lucide-preact";
import { DialogHost } from "../ui/dialog.tsx";
import { Field, Form } from "../ui/form.tsx";
import { serverUrl, serviceKey, signIn, signOutReason } from "./api.ts";
import { linkTo, route } from "./route.ts";
import { AuditScreen } from "./views/audit.tsx";
import { BackupsScreen } from "./views/backups.tsx";
import { ClusterScreen } from "./views/cluster.tsx";
import { ExplainScreen } from "./views/explain.tsx";
import { GroupsScreen } from "./views/groups.tsx";
import { KeysScreen, WebhooksScreen } from "./views/integrations.tsx";
import { ReportsScreen } from "./views/reports.tsx";
import { TrafficScreen } from "./views/traffic.tsx";
import { UsersScreen } from "./views/users.tsx";

const SCREENS = [
  { name: "cluster", title: "Cluster", icon: Server, view: ClusterScreen },
  { name: "traffic", title: "Traffic", icon: Activity, view: TrafficScreen },
  { name: "users", title: "Users", icon: Users, view: UsersScreen },
  { name: "groups", title: "Groups", icon: MessagesSquare, view: GroupsScreen },
  { name: "reports", title: "Reports", icon: Flag, view: ReportsScreen },
  { name: "explain", title: "Explain", icon: MessageCircleQuestionMark, view: ExplainScreen },
  { name: "webhooks", title: "Webhooks", icon: Webhook, view: WebhooksScreen },
  { name: "keys", title: "Service keys", icon: KeyRound, view: KeysScreen },
  { name: "backups", title: "Backups", icon: Archive, view: BackupsScreen },
  { name: "audit", title: "Audit log", icon: ScrollText, view: AuditScreen },
] as const;

export function App() {
  return serviceKey.value ? <Shell /> : <SignIn />;
}

function SignIn() {
  const button = (busy: boolean) => (
    <button type="submit" class="button primary" aria-disabled={busy}>
      Sign in
    </button>
  );
  return (
    <main class="sign-in">
      <Form onSubmit={(read) => signIn(read("key").trim())} buttons={button} takesFocus>
        <img src={serverUrl("/admin/icon.svg")} alt="" width={56} height={56} />
        <h1>Skein admin</h1>
        {signOutReason.value && <p class="muted">{signOutReason.value}</p>}
        <Field label="Service key" name="key" autocomplete="current-password" required />
      </Form>
      <p class="muted">
        To create a key, run <code>skein service-key create NAME --scope operator</code>
      </p>
    </main>
  );
}

function Shell() {
  const screen = SCREENS.find(({ name }) => name === route.value.screen) ?? SCREENS[0];
  return (
    <div class="admin">
      <nav aria-label="Screens">
        <p class="brand">
          <img src={serverUrl("/admin/icon.svg")} alt="" width={28} height={28} /> Skein admin
        </p>
        {SCREENS.map(({ name, title, icon: Icon }) => (
          <a href={linkTo(name)} aria-current={name === screen.name ? "page" : undefined}>
            <Icon size={18} /> {title}
          </a>
        ))}
        <button type="button" onClick={() => (serviceKey.value = undefined)}>
          <LogOut size={18} /> Sign out
        </button>
      </nav>
      <main>
        <h1>{screen.title}</h1>
        <screen.view key={route.value.visit} />
      </main>
      <DialogHost />
    </div>
  );
}
