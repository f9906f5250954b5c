# Prints some metrics of kube-state-metrics for a list of nodes, pods and workloads.
def flag: if . then 1 else 0 end;
.items[] | .metadata as {$name, $namespace} | "namespace=\"\($namespace)\",\(.kind | ascii_downcase)=\"\($name)\"" as $object |
if .kind == "Node" then
  "kube_node_status_condition{node=\"\($name)\",condition=\"Ready\",status=\"true\"} \(any(.status.conditions[]; .type == "Ready" and .status == "True") | flag)",
  "kube_node_status_allocatable{node=\"\($name)\",resource=\"cpu\"} \(.status.allocatable.cpu)",
  "kube_node_status_allocatable{node=\"\($name)\",resource=\"memory\"} \(.status.allocatable.memory | rtrimstr("Ki") | tonumber * 1024)"
elif .kind == "Pod" then
  (("Pending", "Running") as $phase | "kube_pod_status_phase{\($object),phase=\"\($phase)\"} \(.status.phase == $phase | flag)"),
  (.status.containerStatuses[]? | "kube_pod_container_status_restarts_total{\($object),container=\"\(.name)\"} \(.restartCount)"),
  ("kube_pod_container_resource_requests{\($object),node=\"\(.spec.nodeName)\"" as $series | .spec.containers[0].resources.requests // empty |
    "\($series),resource=\"cpu\"} \(.cpu | rtrimstr("m") | tonumber / 1000)",
    "\($series),resource=\"memory\"} \(.memory | rtrimstr("Mi") | tonumber * 1048576)")
elif .kind == "Deployment" then
  "kube_deployment_spec_replicas{\($object)} \(.spec.replicas)", "kube_deployment_status_replicas_available{\($object)} \(.status.availableReplicas // 0)"
elif .kind == "StatefulSet" then
  "kube_statefulset_replicas{\($object)} \(.spec.replicas)", "kube_statefulset_status_replicas_ready{\($object)} \(.status.readyReplicas // 0)"
else
  "kube_daemonset_status_number_ready{\($object)} \(.status.numberReady)", "kube_daemonset_status_number_unavailable{\($object)} \(.status.numberUnavailable // 0)"
end
