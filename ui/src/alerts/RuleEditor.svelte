<!-- Dialog that edits a rule group as YAML and can restore earlier versions. -->
<script lang="ts">
  import type { ConfigVersion, ConfigVersions } from '#api';
  import { ApiError, describeError, get } from '../api/client';
  import { deleteIf, isConflict, readIfExists, type Tagged, writeIf } from '../api/conditional';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';

  const props: { namespace: string; group?: string; onclose: () => void } = $props();

  const EXAMPLE = `name: example
interval: 1m
rules:
  - alert: InstanceDown
    expr: up == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.instance }} is down'
`;

  // svelte-ignore state_referenced_locally (the dialog follows its group when that is created or renamed)
  let namespace = $state(props.namespace);
  // svelte-ignore state_referenced_locally
  let group = $state(props.group);
  let versions = $state.raw<ConfigVersion[]>([]);

  const path = (...names: string[]) =>
    `config/v1/rules/${[namespace.trim(), ...names].map(encodeURIComponent).join('/')}`;

  async function read(): Promise<Tagged> {
    if (!group) return { text: EXAMPLE };
    const [stored, history] = await Promise.all([
      readIfExists(path(group)),
      get<ConfigVersions>('api/v1/alerting/versions', { namespace, group }),
    ]);
    versions = history.data.versions;
    return stored;
  }

  /** The server reports the errors of an invalid draft. */
  async function nameIn(text: string): Promise<string> {
    const { parseDocument } = await import('yaml');
    return String(parseDocument(text, { schema: 'failsafe' }).get('name') ?? '');
  }

  async function write(text: string, tag?: string): Promise<unknown> {
    const name = await nameIn(text);
    if (name === group || !name) return writeIf(path(), tag, text);

    const former = tag && group;
    if (former && (await read()).tag !== tag) throw new ApiError(412, 'the rule group has changed');
    if (former && !confirm(`Rename the rule group ${former} to ${name}? Its alerts start again.`))
      return false;
    await writeIf(path(), undefined, text).catch((error: unknown) => {
      throw isConflict(error)
        ? new Error(`Cannot create the rule group ${name}: ${describeError(error)}`)
        : error;
    });
    group = name;
    if (!former) return;

    await deleteIf(path(former), tag).catch((error: unknown) => {
      throw new Error(`Saved as ${name}, but ${former} is evaluated too: ${describeError(error)}`);
    });
  }
</script>

<Dialog
  title={group ? `${namespace} / ${group}` : 'New rule group'}
  isWide
  isChanged={!group && namespace !== props.namespace}
  onclose={props.onclose}
>
  <YamlEditor
    label="Rule group (YAML)"
    {read}
    {write}
    remove={group ? (tag) => deleteIf(path(group!), tag) : undefined}
    removalQuestion="Delete the rule group {group}? Its alerts will be resolved."
    {versions}
    ondone={props.onclose}
  >
    {#if !group}<Field
        label="Namespace"
        name="namespace"
        bind:value={namespace}
        required
        pattern=".*\S.*"
      />{/if}
  </YamlEditor>
</Dialog>
