/** The top-level pages, in navigation order. */
import Bell from '@lucide/svelte/icons/bell';
import ChartSpline from '@lucide/svelte/icons/chart-spline';
import House from '@lucide/svelte/icons/house';
import LayoutDashboard from '@lucide/svelte/icons/layout-dashboard';
import Orbit from '@lucide/svelte/icons/orbit';
import Server from '@lucide/svelte/icons/server';
import Target from '@lucide/svelte/icons/target';
import Users from '@lucide/svelte/icons/users';
import type { Component } from 'svelte';
import { canViewCluster, hasScope, session } from './session.svelte';

export interface Page {
  path: string;
  name: string;
  load: () => Promise<{ default: Component }>;
}

/** A page in the main navigation. */
interface ListedPage extends Page {
  /** Shortcut key, pressed after `g`. */
  key: string;
  icon: Component<{ size?: number }>;
}

export const PAGES: ListedPage[] = [
  { path: '', name: 'Home', key: 'h', icon: House, load: () => import('./home/Home.svelte') },
  {
    path: 'explore',
    name: 'Explore',
    key: 'e',
    icon: ChartSpline,
    load: () => import('./explore/Explore.svelte'),
  },
  {
    path: 'dashboards',
    name: 'Dashboards',
    key: 'd',
    icon: LayoutDashboard,
    load: () => import('./dashboards/Dashboards.svelte'),
  },
  { path: 'alerts', name: 'Alerts', key: 'a', icon: Bell, load: () => import('./alerts/Alerts.svelte') },
  {
    path: 'services',
    name: 'Services',
    key: 's',
    icon: Target,
    load: () => import('./services/Services.svelte'),
  },
  { path: 'fleet', name: 'Fleet', key: 'f', icon: Server, load: () => import('./fleet/Fleet.svelte') },
  { path: 'cluster', name: 'Cluster', key: 'c', icon: Orbit, load: () => import('./cluster/Cluster.svelte') },
  { path: 'tenants', name: 'Tenants', key: 't', icon: Users, load: () => import('./tenants/Tenants.svelte') },
];

/** The pages that only links lead to. */
const UNLISTED_PAGES: Page[] = [
  { path: 'changes', name: 'What changed?', load: () => import('./changes/Changes.svelte') },
];

const NOT_FOUND: Page = {
  path: '404',
  name: 'Page not found',
  load: () => import('./components/NotFound.svelte'),
};

export function pageAt(path: string): Page {
  return [...PAGES, ...UNLISTED_PAGES].find((page) => page.path === path) ?? NOT_FOUND;
}

/** Tabs that the main navigation links to directly, if the caller may open them. */
export function shortcuts(): { path: string; name: string }[] {
  const operates = session.caller?.operates;
  const all = [
    { path: 'tenants/series', name: 'Cardinality', isAllowed: hasScope('read') },
    { path: 'tenants/report', name: 'Report', isAllowed: hasScope('read') },
    { path: 'tenants/queries', name: 'Queries', isAllowed: canViewCluster() },
    { path: 'tenants/retention', name: 'Retention', isAllowed: operates },
    { path: 'tenants/keys', name: 'API keys', isAllowed: operates },
  ];
  return all.filter(({ isAllowed }) => isAllowed);
}
