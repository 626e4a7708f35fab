apiVersion: v2
name: holdfast
description: A secure Holdfast cluster with its S3 gateway, console and CSI driver
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.26.0-0"
dependencies:
  # charts/ links to it, so a clone needs no "helm dependency build".
  - {name: holdfast-csi, version: ">=0.0.0-0", alias: csi, condition: csi.enabled}
