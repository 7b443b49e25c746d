import{j as a}from"./chunk-BHDIWPDM.js";import"./chunk-WOT6VMZA.js";export{a as createEditor};
