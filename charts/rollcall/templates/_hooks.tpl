{{/* "true" if Helm installs the chart. It is empty if "helm template" renders it for kubectl or Argo CD.
These don't run Helm's hooks at the right time: kubectl would create them with everything else. Only
Helm can look up objects in the cluster, and this role exists in every cluster. */}}
{{- define "rollcall.helmInstalls" -}}
{{- if lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "cluster-admin" }}true{{ end -}}
{{- end -}}

{{/* rollcall.testHook WEIGHT: the annotations of an object of "helm test". Helm creates lower weights first. */}}
{{- define "rollcall.testHook" -}}
annotations:
  helm.sh/hook: test
  helm.sh/hook-weight: {{ . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{/* rollcall.testList (list POD WEIGHT): the head of a List with the objects that a test's pod needs.
Before Helm 4.3, "helm test --logs" takes the name of every hook for that of a pod. So these objects are
one hook with the pod's name. Each item is also marked as a hook, because a post-renderer may unpack the List. */}}
{{- define "rollcall.testList" -}}
apiVersion: v1
kind: List
metadata:
  name: {{ first . }}
  {{- include "rollcall.testHook" (last .) | nindent 2 }}
{{- end -}}

{{/* rollcall.testPodHook (list $ WEIGHT): the annotations of a test's pod. Older versions of Helm delete
hooks before they read the logs. With them, the pod stays until the next test. */}}
{{- define "rollcall.testPodHook" -}}
{{- $annotations := include "rollcall.testHook" (last .) -}}
{{- if semverCompare "<4.3.0-0" (first .).Capabilities.HelmVersion.Version -}}
{{- $annotations = trimSuffix ",hook-succeeded" $annotations -}}
{{- end -}}
{{- $annotations -}}
{{- end -}}
