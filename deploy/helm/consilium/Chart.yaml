apiVersion: v2
name: consilium
description: One institution's node of a Consilium network
type: application
version: 0.6.0
appVersion: 0.6.0
