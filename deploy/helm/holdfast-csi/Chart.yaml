apiVersion: v2
name: holdfast-csi
description: CSI driver for an existing Holdfast cluster
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.26.0-0"
