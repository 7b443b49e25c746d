// The archives and replays at `#/archives`, and the events of one archive at `#/archives/ARCHIVE`.

import { Inbox } from "lucide-preact";
import { Button, common, Empty, Page, type PageProps } from "../kit";
import { MessageBrowser } from "../messages/MessageBrowser";
import { t } from "../rules/texts";
import { sqlHref } from "../sql/link";
import { archives } from "./archives";
import { replays } from "./buses";
import { resourceHref } from "./links";
import { ResourcePage } from "./ResourcePage";

export default function ArchivesPage({ path: [name] }: PageProps) {
  return name ? <ArchivePage key={name} name={name} /> : <ResourcePage resources={[archives, replays]} />;
}

function ArchivePage({ name }: { name: string }) {
  return (
    <Page
      title={name}
      parent={{ label: t.resources.archives.title, href: resourceHref("archives", { name }) }}
      actions={<Button href={sqlHref("archive", name)}>{common.queryWithSql}</Button>}
    >
      <MessageBrowser
        topic={name}
        isArchive
        lastStoredMs={undefined}
        revision={0}
        empty={<Empty icon={Inbox}>{t.emptyArchive}</Empty>}
      />
    </Page>
  );
}
