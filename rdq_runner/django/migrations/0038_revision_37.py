from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0037_revision_36"),)
    operations = (InstallSchema(37),)
